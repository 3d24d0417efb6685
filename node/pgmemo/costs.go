package pgmemo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"
	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/tracking"
)

// The cache adds queries to those of the program: the lookups of joins, the boundaries of clocks,
// and queries without their lists. Each lacks some conditions of the program's query, so it may
// read far more rows, however few it returns.
//
// The planner's estimate keeps the worst ones from running at all. But estimates can be far too
// low, so EXPLAIN ANALYZE also counts the work of a sample of the runs. The sample is by
// time: the longer a run takes, the likelier it is measured. Time alone would not do, because it
// also grows with the load of the machine.

const (
	// An added query is costly if it exceeds maxCostRatio times the program's query by more than
	// freeEstimate in the planner's units, or by more than freeWork in those of planNode.work.
	// freeWork takes the server about as long as any round trip.
	maxCostRatio = 3
	freeEstimate = 1000
	freeWork     = 1000

	rowsPerPage = 4

	// After a measurement, the runs may take measurementShare times as long until the next one.
	measurementShare = 20

	// A query that has timed out is refused for timeoutShare times as long as it has taken.
	timeoutShare = 100
)

// customPlanSQL makes a prepared statement run as EXPLAIN shows it. Its generic plan may expect to
// reach the LIMIT early, and scan the whole table for a rare value.
const customPlanSQL = "SELECT pg_catalog.set_config('plan_cache_mode', 'force_custom_plan', true)"

// addedQuery is one that the cache sends besides the program's own, or in place of it.
type addedQuery struct {
	added, own tracking.Statement

	// skewedArgs are those with which its cost varies widely, or nil. Each has its own account.
	skewedArgs []any

	// selectValue returns the only value of a query.
	selectValue func(ctx context.Context, sql string, args []any) ([]byte, error)
}

// costs remembers which added queries may run. It is safe for concurrent use.
type costs struct {
	accounts *lru.Cache[uint64, *account] // by the hash of both texts and the skewedArgs
}

func newCosts() *costs {
	accounts, _ := lru.New[uint64, *account](maxRemembered) // the size is valid
	return &costs{accounts: accounts}
}

// admit fails with tracking.ErrCostly unless a query may run. Call account.settle after the run.
func (c *costs) admit(ctx context.Context, q addedQuery) (*account, error) {
	id := xxhash.Sum64String(fmt.Sprintf("%s %s %q", q.added.SQL, q.own.SQL, q.skewedArgs))
	a, ok := c.accounts.Get(id)
	if !ok || a.hasExpired() {
		var err error
		a, err = openAccount(ctx, q)
		if err != nil {
			return nil, err
		}
		c.accounts.Add(id, a)
	}
	if a.isRefused() {
		return nil, tracking.ErrCostly
	}
	return a, nil
}

func openAccount(ctx context.Context, q addedQuery) (*account, error) {
	began := time.Now()
	isCostly, err := q.exceeds(ctx, "EXPLAIN (FORMAT JSON) ", planNode.estimate, freeEstimate)
	if err != nil {
		return nil, err
	}
	a := new(account)
	if isCostly {
		a.refuseFor(rememberFor)
	}
	if q.skewedArgs != nil { // most runs are the first for their arguments
		a.credit = measurementShare * time.Since(began)
	}
	return a, nil
}

// account belongs to an added query and its skewedArgs. It is safe for concurrent use.
type account struct {
	mu           sync.Mutex    // guards following
	credit       time.Duration // for how long runs may take until one is measured
	refusedUntil time.Time     // zero while the query may run
}

// settle takes the start and the error of a run, and measures the query if that is due.
func (a *account) settle(ctx context.Context, q addedQuery, began time.Time, err error) {
	if err == nil && a.spend(time.Since(began)) {
		err = a.measure(ctx, q)
	}
	if errors.Is(err, context.DeadlineExceeded) {
		a.refuseFor(min(timeoutShare*time.Since(began), rememberFor))
	}
}

func (a *account) measure(ctx context.Context, q addedQuery) error {
	began := time.Now()
	isCostly, err := q.exceeds(ctx, "EXPLAIN (ANALYZE, BUFFERS, TIMING OFF, FORMAT JSON) ", planNode.work, freeWork)
	if isCostly {
		a.refuseFor(rememberFor)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.credit = measurementShare * time.Since(began)
	return err
}

// spend reports whether the caller must measure its query.
func (a *account) spend(took time.Duration) (isDue bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.credit -= took
	if a.credit > 0 {
		return false
	}
	a.credit = rememberFor // concurrent runs need not measure too
	return true
}

func (a *account) refuseFor(d time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.refusedUntil = time.Now().Add(d)
}

func (a *account) isRefused() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return !a.refusedUntil.IsZero()
}

func (a *account) hasExpired() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return !a.refusedUntil.IsZero() && time.Now().After(a.refusedUntil)
}

// exceeds reports whether the added query is costly, by a form of EXPLAIN and a cost in its plan.
func (q addedQuery) exceeds(ctx context.Context, explain string, costOf func(planNode) float64, free float64) (bool, error) {
	added, err := q.plan(ctx, explain, q.added)
	if err != nil || costOf(added) <= free {
		return false, err
	}
	own, err := q.plan(ctx, explain, q.own)
	if err != nil { // the pool may be unable to encode one of the program's arguments
		return ctx.Err() == nil, nil
	}
	return costOf(added) > free+maxCostRatio*costOf(own), nil
}

func (q addedQuery) plan(ctx context.Context, explain string, s tracking.Statement) (planNode, error) {
	text, err := q.selectValue(ctx, explain+s.SQL, s.Args)
	if err != nil {
		return planNode{}, err
	}
	var statements [1]struct{ Plan planNode }
	err = json.Unmarshal(text, &statements)
	return statements[0].Plan, err
}

// planNode is a node of EXPLAIN's output. Its cost and its pages include those of its children.
type planNode struct {
	Estimate  float64 `json:"Total Cost"`
	PagesHit  float64 `json:"Shared Hit Blocks"`
	PagesRead float64 `json:"Shared Read Blocks"`

	Table string  `json:"Relation Name"`
	Index string  `json:"Index Name"`
	Loops float64 `json:"Actual Loops"`

	// These are for each loop.
	Rows      float64 `json:"Actual Rows"`
	Filtered  float64 `json:"Rows Removed by Filter"`
	Rechecked float64 `json:"Rows Removed by Index Recheck"`

	Children []planNode `json:"Plans"`
}

func (n planNode) estimate() float64 { return n.Estimate }

// work is in rows. Only the pages show dead rows, and those that an index has filtered by itself.
func (n planNode) work() float64 { return n.rowsRead() + rowsPerPage*(n.PagesHit+n.PagesRead) }

func (n planNode) rowsRead() (sum float64) {
	if n.Table != "" || n.Index != "" {
		sum = n.Loops * (n.Rows + n.Filtered + n.Rechecked)
	}
	for _, child := range n.Children {
		sum += child.rowsRead()
	}
	return sum
}

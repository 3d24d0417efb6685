package pgmemo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"
	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/tracking"
)

// See analysis.Lookup for why a join is tracked correctly.

const (
	// maxLookupRows bounds the result of a lookup. See costs.go for the rows that it reads.
	maxLookupRows = 1000

	// maxBatchRows replaces it for the keys of Each, and also bounds their tags.
	maxBatchRows = 20_000

	// These bound what a member remembers of lookups.
	rememberFor   = 10 * time.Minute
	maxRemembered = 30_000
)

// lookupResult has the values of each of the Outputs of a lookup.
type lookupResult struct {
	outputs [][]value
	err     error // errNoKey if the joined reads must do without it
}

// lookUp runs a lookup once for a binding.
func (b *binding) lookUp(ctx context.Context, l *analysis.Lookup) lookupResult {
	result, ok := b.found[l]
	if ok {
		return result
	}
	result.outputs, result.err = b.runLookup(ctx, l)
	if b.found == nil {
		b.found = make(map[*analysis.Lookup]lookupResult)
	}
	b.found[l] = result
	return result
}

func (b *binding) runLookup(ctx context.Context, l *analysis.Lookup) ([][]value, error) {
	tags, sources, err := b.tagsOf(ctx, l.Source.Root, l.Source.Keys[0])
	if err != nil {
		return nil, err
	}
	args, err := b.lookupArguments(ctx, l.Inputs)
	if err != nil {
		return nil, err
	}
	if args == nil {
		return make([][]value, len(l.Outputs)), nil
	}
	most := maxLookupRows
	if tags.byKey != nil {
		most = maxBatchRows
	}
	sql := fmt.Sprintf("%s LIMIT %d", l.SQL, most+1)
	id := xxhash.Sum64String(fmt.Sprintf("%s %q", sql, args))
	if b.db.futile.has(id) || !allowsOptionalTags(ctx) {
		return nil, errNoKey
	}

	q := addedQuery{added: tracking.Statement{SQL: sql, Args: args}}
	if l.IsSkewed() {
		q.skewedArgs = args
	}
	rows, err := b.selectIfCheap(ctx, q, tags)
	if errors.Is(err, tracking.ErrCostly) {
		return nil, errNoKey
	}
	_, isRejected := errors.AsType[*pgconn.PgError](err) // the query itself reports a bad argument
	if err != nil && !isRejected {
		return nil, err
	}
	outputs, ok := b.outputsOf(l, sources, rows)
	if isRejected || !ok || len(rows) > most || !slices.ContainsFunc(outputs, isFewEnough) {
		b.db.futile.add(id)
		return nil, errNoKey
	}
	return outputs, nil
}

// selectIfCheap runs a query besides the binding's own, unless it fails with tracking.ErrCostly. It
// first makes the load depend on some tags.
func (b *binding) selectIfCheap(ctx context.Context, q addedQuery, tags tagSet) ([][]pgtype.Text, error) {
	q.own, q.selectValue = tracking.Statement{SQL: b.sql, Args: b.args}, b.selectValue
	account, err := b.db.costs.admit(ctx, q)
	if err != nil {
		return nil, err
	}
	if err := tags.depend(ctx); err != nil {
		return nil, err
	}
	b.db.lookups.Add(1)
	began := time.Now()
	rows, err := b.selectTexts(ctx, q.added.SQL, q.added.Args)
	account.settle(ctx, q, began, err)
	return rows, err
}

func (b *binding) selectValue(ctx context.Context, sql string, args []any) ([]byte, error) {
	rows, err := b.selectTexts(ctx, sql, args)
	if err != nil {
		return nil, err
	}
	return []byte(rows[0][0].String), nil
}

// lookupArguments returns nil if an input has no value, so that no row can match.
func (b *binding) lookupArguments(ctx context.Context, inputs []analysis.Input) (args []any, _ error) {
	for _, input := range inputs {
		values, err := b.values(ctx, input.Column)
		if err != nil || len(values) == 0 {
			return nil, err
		}
		texts := make([]string, len(values))
		for i, v := range values {
			texts[i] = inputText(input.Column, v.text)
		}
		if !input.IsArray {
			args = append(args, texts[0])
			continue
		}
		array, err := b.types.Encode(pgtype.TextArrayOID, pgx.TextFormatCode, texts, nil)
		if err != nil {
			return nil, err
		}
		args = append(args, string(array))
	}
	return args, nil
}

// selectTexts runs a query where the binding's own will run.
func (b *binding) selectTexts(ctx context.Context, sql string, args []any) ([][]pgtype.Text, error) {
	batch := &pgx.Batch{}
	batch.Queue(sessionSQLFor(b.query.HasRowSecurity))
	if b.zone == "" {
		batch.Queue(customPlanSQL)
	} else {
		batch.Queue(customPlanSQL+", pg_catalog.set_config('TimeZone', $1, true)", b.zone)
	}
	batch.Queue(b.route.commented(sql), args...)
	results := b.route.sender.SendBatch(ctx, batch)
	if err := b.route.confirm(batch, results); err != nil {
		return nil, err
	}
	_, _ = results.Exec()
	rows, _ := results.Query() // the rows have both errors too
	texts, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (texts []pgtype.Text, _ error) {
		for _, raw := range row.RawValues() {
			texts = append(texts, pgtype.Text{String: string(raw), Valid: raw != nil})
		}
		return texts, nil
	})
	return texts, cmp.Or(err, results.Close())
}

// outputsOf gives the values in each row of a lookup the owners of the row's key. It fails if
// the server may have other bytes for a value.
func (b *binding) outputsOf(l *analysis.Lookup, sources []rowKey, rows [][]pgtype.Text) (_ [][]value, ok bool) {
	ownersByKey := make(map[string][]owner, len(sources))
	for _, source := range sources {
		text := strings.Join(source.values, ",")
		ownersByKey[text] = append(ownersByKey[text], source.owner)
	}
	outputs := make([][]value, len(l.Outputs))
	for _, row := range rows {
		owners, ok := ownersByKey[row[0].String]
		if !ok {
			owners = []owner{shared}
		}
		for i, text := range row[1:] {
			if !b.query.IsUTF8 && !isASCII(text.String) {
				return nil, false
			}
			for _, o := range owners {
				if text.Valid {
					outputs[i] = append(outputs[i], value{text: text.String, owner: o})
				}
			}
		}
	}
	for i := range outputs {
		outputs[i] = distinct(outputs[i])
	}
	return outputs, true
}

// isFewEnough reports whether no owner has more than maxJoinedKeys of some distinct values.
func isFewEnough(values []value) bool {
	counts := make(map[owner]int)
	for _, v := range values {
		counts[v.owner]++
		if counts[v.owner] > maxJoinedKeys {
			return false
		}
	}
	return true
}

// futileLookups remembers the lookups that have found too many rows, by a hash of one with its
// arguments. It is safe for concurrent use.
type futileLookups struct {
	foundAt *lru.Cache[uint64, time.Time]
}

func newFutileLookups() *futileLookups {
	foundAt, _ := lru.New[uint64, time.Time](maxRemembered) // the size is valid
	return &futileLookups{foundAt: foundAt}
}

func (f *futileLookups) add(id uint64) { f.foundAt.Add(id, time.Now()) }

func (f *futileLookups) has(id uint64) bool {
	at, ok := f.foundAt.Get(id)
	return ok && time.Since(at) < rememberFor
}

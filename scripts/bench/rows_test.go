package bench

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
)

// A row is a value of 100 B that follows from its id. So a loader costs next to nothing, and each
// result can be checked.

// rowValues has a prime length, so that the rows of a batch differ from those of the next.
var rowValues = func() (values [1009]string) {
	for i := range values {
		values[i] = fmt.Sprintf("%0*d", smallLength, i)
	}
	return values
}()

func rowValue(id int) string { return rowValues[id%len(rowValues)] }

// rowLoads counts the rows that this process has loaded.
var rowLoads atomic.Uint64

// loadRow allocates its result, as a query would.
func loadRow(id int) string {
	rowLoads.Add(1)
	return strings.Clone(rowValue(id))
}

func loadRowBytes(id int) []byte {
	rowLoads.Add(1)
	return []byte(rowValue(id))
}

func checkRow[V string | []byte](id int, value V, err error) error {
	if err == nil && string(value) != rowValue(id) {
		return fmt.Errorf("row %d has the value %q", id, string(value))
	}
	return err
}

// rowKeys converts between the ids of rows and a type of keys.
type rowKeys[K comparable] struct {
	of func(id int) K
	id func(key K) int
}

var (
	intKeys    = rowKeys[int]{func(id int) int { return id }, func(key int) int { return key }}
	stringKeys = rowKeys[string]{keyName, idOfName}
	uuidKeys   = rowKeys[uuid]{uuidOf, uuid.id}
)

func (k rowKeys[K]) ofAll(ids []int) []K {
	keys := make([]K, len(ids))
	for i, id := range ids {
		keys[i] = k.of(id)
	}
	return keys
}

func idOfName(key string) int {
	id, _ := strconv.Atoi(key) // a wrong key gives a wrong value, which checkRow reports
	return id
}

// uuid has the layout and the text of the type in github.com/google/uuid.
type uuid [16]byte

// uuidOf returns a uuid whose bytes look random.
func uuidOf(id int) (u uuid) {
	mask := uint64(id) * 0x9e3779b97f4a7c15
	binary.BigEndian.PutUint64(u[:8], mask)
	binary.LittleEndian.PutUint64(u[8:], mask^uint64(id))
	return u
}

func (u uuid) id() int {
	return int(binary.BigEndian.Uint64(u[:8]) ^ binary.LittleEndian.Uint64(u[8:]))
}

func (u uuid) MarshalText() ([]byte, error) {
	text := hex.AppendEncode(make([]byte, 0, 36), u[:4])
	for _, part := range [][]byte{u[4:6], u[6:8], u[8:10], u[10:]} {
		text = hex.AppendEncode(append(text, '-'), part)
	}
	return text, nil
}

func (u *uuid) UnmarshalText(text []byte) error {
	digits := strings.ReplaceAll(string(text), "-", "")
	if len(digits) != hex.EncodedLen(len(u)) {
		return fmt.Errorf("%q is no UUID", text)
	}
	_, err := hex.Decode(u[:], []byte(digits))
	return err
}

// operation is one call for some rows. It checks the values that it gets. An operation for a single
// key is given one id.
type operation func(ctx context.Context, ids []int) error

// operations are what a system can do, by the name of p2pcache's call that does the same.
type operations map[string]operation

// RowSetup says which system an App keeps rows in.
type RowSetup struct {
	Setup
	Replicas int // of each row of a Group or of Redis; if zero, 1

	Token     string // of an HTTP client
	PutsFirst bool   // an HTTP client begins each connection with a PUT
}

// OpenRows is Open for an App that does Jobs.
func (a *App) OpenRows(s RowSetup, address *string) (err error) {
	switch s.Client {
	case p2pcache:
		if err = a.Open(s.Setup, address); err == nil {
			a.rows, err = nodeOperations(a.client.(*nodeClient).node, s)
		}
	case "groupcache":
		a.rows = groupcacheOperations(s.MemberBytes)
	case "otter":
		a.rows = otterOperations()
	case httpClient:
		a.rows, err = httpOperations(s)
	case "memcached":
		a.rows = memcachedOperations(s)
	default:
		a.rows, err = redisOperations(s)
	}
	return err
}

// Job is calls of one operation for a range of ids.
type Job struct {
	Operation      string
	From, Keys     int
	Batch, Callers int  // keys in a call, and concurrent callers
	CanEnd         bool // the context of the calls can be canceled
	Among          int  // if not 0, each id is drawn uniformly from so many
}

// Do does a Job.
func (a *App) Do(j Job, _ *struct{}) error {
	call, ok := a.rows[j.Operation]
	if !ok {
		return fmt.Errorf("no operation is called %s", j.Operation)
	}
	var callers errgroup.Group
	for n := range j.Callers {
		callers.Go(func() error { return j.doShare(n, call) })
	}
	return callers.Wait()
}

// FreeMemory collects the garbage, and returns the free memory to the operating system.
func (a *App) FreeMemory(struct{}, *struct{}) error {
	runtime.GC() // a sync.Pool keeps its contents for one more cycle
	debug.FreeOSMemory()
	return nil
}

// doShare makes the calls of caller n.
func (j Job) doShare(n int, call operation) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	if !j.CanEnd {
		ctx = context.Background()
	}
	ids := make([]int, j.Batch)
	for first := n * j.Batch; first < j.Keys; first += j.Callers * j.Batch {
		for i := range ids {
			ids[i] = j.From + first + i
			if j.Among > 0 {
				ids[i] = j.From + rand.IntN(j.Among)
			}
		}
		if err := call(ctx, ids); err != nil {
			return err
		}
	}
	return nil
}

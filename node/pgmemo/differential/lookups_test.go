//go:build unix

package differential_test

import (
	"context"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/p2pcache/p2pcache/node/pgmemo"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/dbtest"
)

// Lookup is a read that the differential test compares. net/rpc needs it to be exported.
type Lookup struct {
	Kind  lookupKind
	Seeds querySeeds
}

type lookupKind string

const (
	queryLookup lookupKind = "query" // a random query
	itemsLookup lookupKind = "items" // some rows by their ids, which a LoadMany reads
	pageLookup  lookupKind = "page"  // a value that is made of both
	batchLookup lookupKind = "batch" // the values that a LoadMany makes of a random query
)

func (l Lookup) String() string {
	if l.Kind == itemsLookup {
		return fmt.Sprint("the items ", randomIDs(l.Seeds.Args))
	}
	sql, args := l.generate()
	return fmt.Sprintf("the %s of %s with %s", l.Kind, sql, asJSON(args))
}

func (l Lookup) generate() (sql string, args []any) {
	if l.Kind == batchLookup {
		return l.Seeds.generateBatch(nil)
	}
	return l.Seeds.generate()
}

// tables returns those whose writes may invalidate the value.
func (l Lookup) tables() tableSet {
	tables := tableSet{}
	if l.Kind != itemsLookup {
		sql, _ := l.generate()
		tables = tablesIn(sql)
	}
	if l.Kind == itemsLookup || l.Kind == pageLookup {
		tables.add(itemsTable.name)
	}
	return tables
}

func randomIDs(seed uint64) []int {
	r := seededRand(seed)
	return []int{1 + r.IntN(maxRandomID), 1 + r.IntN(maxRandomID)}
}

// Answer is the result of a Lookup.
type Answer struct {
	Text     string
	LoadedAt time.Time // when its last load began; zero for items that are all missing

	Values []BatchValue // of a batchLookup, in the order of allIDs
}

// lookupSource answers lookups, either from caches or from the database.
type lookupSource struct {
	query func(context.Context, querySeeds) (Answer, error)
	items func(context.Context, []int) (map[int]Answer, error)
	page  func(context.Context, querySeeds) (Answer, error)

	batches func(context.Context, []batchKey) (map[batchKey]BatchValue, error)
}

func (s *lookupSource) answer(ctx context.Context, l Lookup) (Answer, error) {
	switch l.Kind {
	case queryLookup:
		return s.query(ctx, l.Seeds)
	case pageLookup:
		return s.page(ctx, l.Seeds)
	case batchLookup:
		return s.listBatch(ctx, l.Seeds)
	}
	return s.listItems(ctx, randomIDs(l.Seeds.Args))
}

func (s *lookupSource) listItems(ctx context.Context, ids []int) (list Answer, _ error) {
	items, err := s.items(ctx, ids)
	for _, id := range ids {
		item, exists := items[id]
		if !exists { // nothing tells whether that was cached
			item = Answer{Text: "missing"}
		}
		list.Text += "[" + item.Text + "]"
		if item.LoadedAt.After(list.LoadedAt) {
			list.LoadedAt = item.LoadedAt
		}
	}
	return list, err
}

// composePage lets the result of a query choose some items, so that the dependencies of a page
// change with the data.
func (s *lookupSource) composePage(ctx context.Context, seeds querySeeds) (Answer, error) {
	began := time.Now()
	result, err := s.query(ctx, seeds)
	if err != nil {
		return Answer{}, err
	}
	checksum := crc32.ChecksumIEEE([]byte(result.Text))
	list, err := s.listItems(ctx, randomIDs(uint64(checksum)))
	return Answer{Text: result.Text + list.Text, LoadedAt: began}, err
}

// sqlSource runs the SQL of lookups with the Query of a pool or of a pgmemo.DB.
type sqlSource func(ctx context.Context, sql string, args ...any) (pgx.Rows, error)

func (run sqlSource) uncached() *lookupSource {
	s := &lookupSource{query: run.query, items: run.items}
	s.page = s.composePage
	return s
}

func (run sqlSource) query(ctx context.Context, seeds querySeeds) (Answer, error) {
	began := time.Now()
	sql, args := seeds.generate()
	text, err := dbtest.Format(run(ctx, sql, args...))
	rows := strings.Split(text, ";")
	slices.Sort(rows)
	return Answer{Text: strings.Join(rows, ";"), LoadedAt: began}, err
}

func (run sqlSource) items(ctx context.Context, ids []int) (map[int]Answer, error) {
	began := time.Now()
	found := make(map[int]Answer)
	var id int
	var text string
	rows, _ := run(ctx, "SELECT id, i::text FROM items i WHERE id = ANY ($1)", pgmemo.Each(ids))
	_, err := pgx.ForEachRow(rows, []any{&id, &text}, func() error {
		found[id] = Answer{Text: text, LoadedAt: began}
		return nil
	})
	return found, err
}

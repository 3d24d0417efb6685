//go:build unix

package differential_test

import (
	"cmp"
	"context"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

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

// A batchLookup reads one value for each ID. Its LoadMany runs a random query with pgmemo.Each, and
// assigns the rows by their first column. Many such queries mix the keys, as LIMIT does. So a value
// is compared with what the database now returns for the batch in which it was loaded.

// batchKey is a key of the cache for all such queries. As an argument, it is its ID.
type batchKey struct {
	Seeds querySeeds
	ID    int
}

func (k batchKey) Int64Value() (pgtype.Int8, error) {
	return pgtype.Int8{Int64: int64(k.ID), Valid: true}, nil
}

// BatchValue is the value of a batchKey. net/rpc needs it to be exported.
type BatchValue struct {
	Rows     string
	Batch    []int // the IDs that its query had
	LoadedAt time.Time
}

func batchKeysOf(seeds querySeeds, ids []int) (keys []batchKey) {
	for _, id := range ids {
		keys = append(keys, batchKey{seeds, id})
	}
	return keys
}

// allIDs returns the IDs that rows may have, from 1.
func allIDs() (ids []int) {
	for i := range maxRandomID {
		ids = append(ids, i+1)
	}
	return ids
}

// generateBatch returns a query for some keys. If From is set, it selects that table's rows by id.
func (s querySeeds) generateBatch(keys []batchKey) (sql string, args []any) {
	g := &queryGrammar{text: seededRand(s.Text), values: seededRand(s.Args)}
	array := g.parameter(pgmemo.Each(keys))
	if s.SQL != "" {
		return s.SQL, g.args
	}
	if s.From != "" {
		return fmt.Sprintf("SELECT id, t::text FROM %s t WHERE id = ANY (%s)", s.From, array), g.args
	}
	if oneIn(g.text, 2) {
		sql = g.batchOfTable(array)
	} else {
		sql = g.batchOfJoin(array)
	}
	return sql, g.args
}

// batchOfTable mostly lets the rows of one key affect the output of another.
func (g *queryGrammar) batchOfTable(array string) string {
	from := g.table()
	key := g.named(from.columns, pickFrom(g.text, "id", "parent"))
	from.sql += fmt.Sprintf(" WHERE %s = ANY (%s)", key, array)
	columns := slices.Clone(from.columns)
	columns[0] = key
	return g.projectionOf(queryPlace{}, from, columns)
}

// batchOfJoin reads other tables too, which may or may not be joined by the key.
func (g *queryGrammar) batchOfJoin(array string) string {
	at := queryPlace{depth: 1}
	from := g.from(at)
	key := g.named(from.columns, pickFrom(g.text, "id", "id", "parent"))
	outputs := append([]string{key.String()}, g.someOutputs(from.columns)...)
	where := fmt.Sprintf("%s = ANY (%s)", key, array)
	switch other := g.table(); g.text.IntN(6) {
	case 0:
		where += " AND " + g.condition(at, from.columns)
	case 1:
		outputs = append(outputs, g.scalar(at, from.columns))
	case 2, 3:
		outputs = append(outputs, fmt.Sprintf("(SELECT sum(%s)::int FROM %s WHERE %s = %s)",
			g.named(other.columns, "score"), other.sql, g.comparableTo(key, other.columns),
			pickFrom(g.text, key.String(), "ANY ("+array+")")))
	}
	return fmt.Sprintf("SELECT %s FROM %s WHERE %s", commaList(outputs), from.sql, where)
}

// batches is a LoadMany. It runs one query for each distinct Seeds, with a part of its slice.
func (run sqlSource) batches(ctx context.Context, keys []batchKey) (map[batchKey]BatchValue, error) {
	slices.SortFunc(keys, func(a, b batchKey) int {
		return cmp.Or(strings.Compare(fmt.Sprint(a.Seeds), fmt.Sprint(b.Seeds)), a.ID-b.ID)
	})
	values := make(map[batchKey]BatchValue)
	for len(keys) > 0 {
		count := 1
		for count < len(keys) && keys[count].Seeds == keys[0].Seeds {
			count++
		}
		if err := run.batch(ctx, keys[:count], values); err != nil {
			return nil, err
		}
		keys = keys[count:]
	}
	return values, nil
}

func (run sqlSource) batch(ctx context.Context, keys []batchKey, values map[batchKey]BatchValue) error {
	began := time.Now()
	sql, args := keys[0].Seeds.generateBatch(keys)
	text, err := dbtest.Format(run(ctx, sql, args...))
	rows := strings.Split(text, ";")
	slices.Sort(rows)
	var ids []int
	for _, key := range keys {
		ids = append(ids, key.ID)
	}
	for _, key := range keys {
		isOther := func(row string) bool { return !strings.HasPrefix(row, fmt.Sprint(key.ID, ",")) }
		own := slices.DeleteFunc(slices.Clone(rows), isOther)
		values[key] = BatchValue{Rows: strings.Join(own, ";"), Batch: ids, LoadedAt: began}
	}
	return err
}

// listBatch answers a batchLookup.
func (s *lookupSource) listBatch(ctx context.Context, seeds querySeeds) (list Answer, _ error) {
	keys := batchKeysOf(seeds, allIDs())
	values, err := s.batches(ctx, keys)
	for _, key := range keys {
		list.add(values[key])
	}
	return list, err
}

func (a *Answer) add(v BatchValue) {
	a.Text += "[" + v.Rows + "]"
	a.Values = append(a.Values, v)
	if v.LoadedAt.After(a.LoadedAt) {
		a.LoadedAt = v.LoadedAt
	}
}

// repeatBatches returns what the database has for the batches of an answer. known has the results
// of earlier calls for the same data.
func (d *differential) repeatBatches(seeds querySeeds, served Answer, known map[string]map[batchKey]BatchValue) (truth Answer) {
	for i, v := range served.Values {
		name := fmt.Sprint(seeds, v.Batch)
		if known[name] == nil {
			dbtest.Check(d.t, d.retry(func() (err error) {
				known[name], err = sqlSource(d.direct.Query).batches(d.t.Context(), batchKeysOf(seeds, v.Batch))
				return err
			}))
		}
		truth.add(known[name][batchKey{seeds, i + 1}])
	}
	return truth
}

// findBatchReloads checks that a write of one row reloads only the value of its key. The reload
// rule cannot, because it knows only which tables have changed. No writer may be running.
func (d *differential) findBatchReloads() {
	l := Lookup{batchLookup, d.newSeeds(usersTable.name)}
	m, health := d.members[0], d.health()
	before := dbtest.Must(m.get(l))(d.t)
	written := slices.IndexFunc(before.Values, func(v BatchValue) bool { return v.Rows != "" && len(v.Batch) > 1 })
	dbtest.Check(d.t, d.exec(fmt.Sprint("UPDATE users SET score = coalesce(score, 0) % 8 + 1 WHERE id = ", written+1)))
	d.syncAll()
	after := dbtest.Must(m.get(l))(d.t)
	if !slices.Equal(d.health(), health) {
		return
	}
	for i, v := range after.Values {
		if i == written {
			continue
		}
		d.unchanged++
		if !v.LoadedAt.Equal(before.Values[i].LoadedAt) {
			d.reloaded++
			d.report("needless load", m, fmt.Sprintf("the key %d of %s\nonly the row %d has changed", i+1, l, written+1))
		}
	}
}

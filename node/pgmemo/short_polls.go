package pgmemo

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/xact"
)

// A short poll reads only the changed rows, and takes the rest of its news from the last full one.
// If anything is unusual, a full poll follows it. See sql/rows.sql.

// maxShortChanges is one less than p2pcache.rows_after returns at most.
const maxShortChanges = 50

func rowsSQL(since string) string { return "p2pcache.rows_after(" + since + ")" }

// describedTable is a value of p2pcache.describe_tables.
type describedTable struct {
	Layout   string
	IsTagged bool
	Shapes   []struct {
		ID   string
		Key  int
		Mask int64
	}
}

// knownState is what full polls have read in one state. The zero value knows nothing.
type knownState struct {
	last         *news
	began, ended time.Time // the poll of last
	tables       map[string]describedTable
}

func (k *knownState) remember(n *news, began time.Time) {
	if k.last == nil || k.last.State != n.State || k.last.server != n.server {
		k.tables = make(map[string]describedTable)
	}
	k.last, k.began, k.ended = n, began, time.Now()
	maps.Copy(k.tables, n.Tables)
}

// allowsShortPolls is false while members of earlier releases poll, which changes the state.
func (k *knownState) allowsShortPolls() bool {
	return k.last != nil && k.last.State != "" && k.last.AllowsLeases && time.Since(k.began) < maxKnownAge
}

// newsOf returns the news for a result of p2pcache.rows_after, unless a full poll is needed.
func (k *knownState) newsOf(found []byte, c circumstances, since xact.Snapshot) (_ *news, ok bool) {
	n := &news{circumstances: c}
	if found == nil || c.server != k.last.server {
		return n, c.server == k.last.server
	}
	lines := strings.Split(string(found), "\n")
	if len(lines) < 2 || lines[1] != k.last.State || len(lines[2:]) > maxShortChanges {
		return nil, false
	}
	if n.Snapshot.UnmarshalText([]byte(lines[0])) != nil || since.IsAfter(n.Snapshot) {
		return nil, false
	}
	for _, change := range lines[2:] {
		if !k.addChange(n, change) {
			return nil, false
		}
	}
	slices.Sort(n.Tags)
	n.Tags = slices.Compact(n.Tags)

	// It is safe if a row of the list seems older than it is, and if the epoch seems younger.
	n.Epoch, n.HasTagged, n.Listing = k.last.Epoch, k.last.HasTagged, k.last.Listing
	n.Instances = slices.Clone(n.Instances)
	for i := range n.Instances {
		n.Instances[i].Age += time.Since(k.began).Seconds()
	}
	n.EpochAge += time.Since(k.ended).Seconds()
	return n, true
}

// addChange adds the tags that p2pcache.tags_of_few_rows would return, and reports whether it
// could.
func (k *knownState) addChange(n *news, change string) (ok bool) {
	fields := strings.Split(change, "|")
	table, isKnown := k.tables[fields[0]]
	if !isKnown || len(fields) != 5 || fields[1] != table.Layout {
		return false
	}
	mask, maskErr := strconv.ParseInt(cmp.Or(fields[2], "-1"), 10, 64)
	width, widthErr := strconv.Atoi(fields[3])
	hashes := strings.Fields(fields[4])
	if maskErr != nil || widthErr != nil || width < 1 || len(hashes) < width {
		return false
	}
	if fields[2] != "" { // the first element has only the mask
		hashes = hashes[width:]
	}

	n.ChangesTagged = n.ChangesTagged || table.IsTagged
	for _, shape := range table.Shapes {
		tag := fields[0] + "/" + shape.ID
		switch {
		case shape.Mask&mask == 0, shape.Key > width:
		case shape.Key == 0:
			n.Tags = append(n.Tags, tag)
		default:
			for i := shape.Key - 1; i < len(hashes); i += width {
				n.Tags = append(n.Tags, tag+"/"+hashes[i])
			}
		}
	}
	return true
}

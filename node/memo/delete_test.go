package memo_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestAWriteToTheGroupOfACacheInvalidatesDependentsOrIsRefused(t *testing.T) {
	ctx, nodes := t.Context(), nodetest.Start(t, 2)
	var db database
	var pages []*memo.Cache[int, int]
	longTag := strings.Repeat("t", 200)
	for _, n := range nodes {
		tags := must(memo.NewTags(n, defaults))(t)
		rows := must(memo.New(tags, "rows", ints{Load: db.row, Tags: func(id int) []string { return []string{longTag + textOf(id)} }}))(t)
		pages = append(pages, must(memo.New(tags, "pages", ints{Load: rows.Get}))(t))
	}
	nodetest.WaitAgreed(t, nodes...)
	group, _ := nodes[0].Group("rows")
	client := must(node.NewClient(node.ClientConfig{Server: nodes[1].Self().HTTPAddr}))(t)
	defer client.Close()
	wantRow := func(after string, id, want int) {
		t.Helper()
		for _, page := range pages {
			if got := must(page.Get(ctx, id))(t); got != want {
				t.Fatalf("after %s: page %d has %d, want %d", after, id, got, want)
			}
		}
	}
	update := func(group, key string, u node.Update) error {
		_, err := client.Update(ctx, group, key, u)
		return err
	}
	ways := map[string]func(node.Update) error{
		"Client.Update": func(u node.Update) error { return update("rows", "1", u) },
		"Update": func(u node.Update) error {
			_, err := group.Update(ctx, "1", u)
			return err
		},
		"UpdateMany": func(u node.Update) error {
			updates := []node.KeyUpdate{{Key: "1", Update: u}}
			group.UpdateMany(ctx, updates)
			return updates[0].Err
		},
	}
	row := 1
	wantRow("the start", 1, row)
	wantRow("the start", 2, 1)
	wantDeletion := func(name string, write func(node.Update) error) {
		t.Helper()
		row++
		db.rows.Store(1, row)
		if err := write(node.Update{Op: node.Delete}); err != nil && !errors.Is(err, node.ErrNotFound) {
			t.Fatalf("%s: %v", name, err)
		}
		wantRow(name, 1, row)
	}
	for name, write := range ways {
		wantDeletion(name, write)
		for _, u := range []node.Update{{Op: node.Delete, CAS: 2}, {Op: node.Touch, TTL: 1}, {Op: node.Put}, {Op: node.Append}} {
			if err := write(u); !errors.Is(err, errors.ErrUnsupported) {
				t.Errorf("%s of %+v has returned %v", name, u, err)
			}
		}
	}
	wantDeletion("a long tag", func(u node.Update) error { return update(memo.TagsGroup, "tag "+longTag+"1", u) })
	for _, err := range []error{group.Set(ctx, "2", node.Value{}), client.Set(ctx, "rows", "2", node.Value{})} {
		if !errors.Is(err, errors.ErrUnsupported) {
			t.Errorf("a Set has returned %v", err)
		}
	}
	db.rows.Store(2, 2)
	wantRow("the writes of another row", 2, 1)
}

package examples_test

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// cronMain calls the guide's function with a server and a token.
const cronMain = `
func main() {
	if err := invalidate(%q, %q); err != nil {
		log.Fatal(err)
	}
}
`

func TestTheCronJobOfTheGuideInvalidatesWhatItNames(t *testing.T) {
	const token = "the token of the cron job"
	nodes := nodetest.Start(t, 3, func(_ int, cfg *node.Config) {
		cfg.Secret = []byte("the secret of the members")
		cfg.ClientToken = token
	})
	var revision atomic.Int64 // is each value in the database
	var services []service
	for _, n := range nodes {
		services = append(services, newService(t, n, &revision))
	}
	for _, s := range services {
		s.read(t)
	}

	revision.Store(1)
	job := snippet(t, "embedding.md", "func invalidate(")
	runProgram(t, "package main\n"+imports+job+fmt.Sprintf(cronMain, nodes[0].Self().HTTPAddr, token+"\n")) // as in a file

	want := []string{
		"tea/42=1", "tea/43=0", "coffee/1=1", "row 42=1", "row 43=0", "red=1", "blue=1", "green=0",
	}
	for i, s := range services {
		if got := s.read(t); !slices.Equal(got, want) {
			t.Errorf("member %d has %q, want %q", i, got, want)
		}
	}
}

// snippet returns the Go code in a page that begins with a prefix.
func snippet(t *testing.T, page, prefix string) string {
	t.Helper()
	for _, block := range goBlock.FindAllStringSubmatch(guide(t, page), -1) {
		if strings.HasPrefix(block[1], prefix) {
			return block[1]
		}
	}
	t.Fatalf("%s has no code that begins with %q", page, prefix)
	return ""
}

// service is what a member caches. The list of the team "blue" is made of the row 42.
type service struct {
	prices *node.Group
	rows   *memo.Cache[int, int64]
	lists  *memo.Cache[string, int64]
}

func newService(t *testing.T, n *node.Node, revision *atomic.Int64) (s service) {
	t.Helper()
	group := node.GroupConfig{MaxBytes: 1 << 20}
	tags, err := memo.NewTags(n, group)
	must(t, err)
	s.rows, err = memo.New(tags, "rows", memo.Config[int, int64]{
		GroupConfig: group,
		Load:        func(context.Context, int) (int64, error) { return revision.Load(), nil },
	})
	must(t, err)
	s.lists, err = memo.New(tags, "lists", memo.Config[string, int64]{
		GroupConfig: group,
		Tags:        func(team string) []string { return []string{"team/" + team} },
		Load: func(ctx context.Context, team string) (int64, error) {
			if team == "blue" {
				return s.rows.Get(ctx, 42)
			}
			return revision.Load(), nil
		},
	})
	must(t, err)
	group.Load = func(context.Context, string) (node.Value, error) {
		return node.Value{Data: strconv.AppendInt(nil, revision.Load(), 10)}, nil
	}
	s.prices, err = n.NewGroup("prices", group)
	must(t, err)
	return s
}

// read returns some keys of each kind, with the revisions of their values.
func (s service) read(t *testing.T) (values []string) {
	t.Helper()
	for _, key := range []string{"tea/42", "tea/43", "coffee/1"} {
		price, err := s.prices.Get(t.Context(), key)
		must(t, err)
		values = append(values, fmt.Sprintf("%s=%s", key, price.Data))
	}
	for _, id := range []int{42, 43} {
		row, err := s.rows.Get(t.Context(), id)
		must(t, err)
		values = append(values, fmt.Sprintf("row %d=%d", id, row))
	}
	for _, team := range []string{"red", "blue", "green"} {
		list, err := s.lists.Get(t.Context(), team)
		must(t, err)
		values = append(values, fmt.Sprintf("%s=%d", team, list))
	}
	return values
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

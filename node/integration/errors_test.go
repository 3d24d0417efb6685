package integration_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestErrorsMatchOnAllNodesWithoutReload(t *testing.T) {
	nodes := nodetest.Start(t, 3)
	for name, test := range map[string]struct {
		answer func(ctx context.Context) (node.Value, error)
		is     error
		origin bool
	}{
		"not found": {func(context.Context) (node.Value, error) { return node.Value{}, node.ErrNotFound }, node.ErrNotFound, false},
		"origin":    {func(context.Context) (node.Value, error) { return node.Value{}, errors.New("boom") }, nil, true},
		"too slow":  {func(ctx context.Context) (node.Value, error) { return node.Value{}, sleep(ctx, time.Hour) }, context.DeadlineExceeded, true},
		"too large": {func(context.Context) (node.Value, error) { return node.Value{Data: make([]byte, 2000)}, nil }, node.ErrTooLarge, false},
		"panic":     {func(context.Context) (node.Value, error) { panic("boom") }, nil, true},
	} {
		t.Run(name, func(t *testing.T) {
			o := &origin{answer: func(ctx context.Context, _ string) (node.Value, error) { return test.answer(ctx) }}
			cfg := node.GroupConfig{Load: o.load, LoadTimeout: time.Hour, MaxValueBytes: 1000}
			if name == "too slow" {
				cfg.LoadTimeout = 300 * time.Millisecond
			}
			for i, g := range nodetest.Group(t, nodes, name, cfg) {
				_, err := g.Get(t.Context(), "Tom")
				var failed *node.OriginError
				if err == nil || test.is != nil && !errors.Is(err, test.is) || errors.As(err, &failed) != test.origin {
					t.Errorf("node %d: got %#v", i, err)
				}
				if n := o.calls.Load(); n > int64(i+1) {
					t.Errorf("%d Gets made %d loads", i+1, n)
				}
			}
		})
	}
}

func TestTheOriginsTextReachesPeers(t *testing.T) {
	nodes := nodetest.Start(t, 2)
	o := &origin{answer: func(context.Context, string) (node.Value, error) { return node.Value{}, errors.New("table is gone") }}
	for _, g := range nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load}) {
		if _, err := g.Get(t.Context(), "Tom"); err == nil || err.Error() != "origin: table is gone" {
			t.Errorf("got %v", err)
		}
	}
}

func TestNodeErrorsFromLoaderBecomeOriginErrors(t *testing.T) {
	nodes := nodetest.Start(t, 2)
	for name, err := range map[string]error{
		"too large": node.ErrTooLarge, "closed": node.ErrClosed, "unknown group": node.ErrUnknownGroup, "cancelled": context.Canceled,
		"unreachable": &node.UnreachableError{Members: []string{"x"}, Err: io.EOF}, "origin": &node.OriginError{Err: io.EOF}, "empty": &node.OriginError{},
	} {
		load := func(context.Context, string) (node.Value, error) {
			return node.Value{}, fmt.Errorf("of another cluster: %w", err)
		}
		for _, g := range nodetest.Group(t, nodes, name, node.GroupConfig{Load: load}) {
			_, got := g.Get(t.Context(), "Tom")
			var origin *node.OriginError
			var unreachable *node.UnreachableError
			if !errors.As(got, &origin) || errors.As(got, &unreachable) || errors.Is(got, node.ErrTooLarge) || errors.Is(got, node.ErrClosed) {
				t.Errorf("%s: got %#v", name, got)
			}
			if want := "origin: of another cluster: " + err.Error(); got.Error() != want {
				t.Errorf("%s: got %q, want %q", name, got, want)
			}
		}
	}
}

func TestAProgramsOwnErrorsAreFoundOnEveryMember(t *testing.T) {
	forbidden, suspended, unlisted := errors.New("forbidden"), errors.New("suspended"), errors.New("unlisted")
	for name, failure := range map[string]error{
		"wrapped":             fmt.Errorf("%w and %w, not suspended", forbidden, unlisted),
		"from a nested Get":   &node.OriginError{Err: forbidden},
		"beside the deadline": errors.Join(forbidden, context.DeadlineExceeded),
	} {
		simulate(t, func(t *testing.T, s simulation) {
			nodes := s.start(2)
			key := ownedBy(nodes[0], "scores", 1)[0]
			var groups []*node.Group
			for i, known := range [][]error{{forbidden, suspended}, {suspended, io.EOF, forbidden}} { // as during a deploy
				groups = append(groups, nodetest.Group(t, nodes[i:i+1], "scores", node.GroupConfig{
					Errors: known, Load: func(context.Context, string) (node.Value, error) { return node.Value{}, failure },
				})...)
			}
			for i, g := range groups {
				for _, err := range []error{second(g.Get(t.Context(), key)), second(g.GetMany(t.Context(), []string{key}))} {
					if !errors.Is(err, forbidden) || errors.Is(err, suspended) || errors.Is(err, unlisted) != errors.Is(failure, unlisted) {
						t.Errorf("%s, on node %d: %v", name, i, err)
					}
				}
			}
		})
	}
}

func TestIndistinguishableErrorsAreRejected(t *testing.T) {
	for _, known := range [][]error{{nil}, {io.EOF, nil}, {io.EOF, errors.New("EOF")}} {
		if err := node.CheckGroup("scores", node.GroupConfig{Errors: known}); err == nil || !strings.Contains(err.Error(), "Errors[") {
			t.Errorf("%v: %v", known, err)
		}
	}
	if err := node.CheckGroup("scores", node.GroupConfig{Errors: []error{io.EOF, node.ErrCycle, io.EOF}}); err != nil {
		t.Error(err)
	}
}

func TestErrorsIsFindsTheSameOnEveryMember(t *testing.T) {
	ownNotFound := errors.New(node.ErrNotFound.Error())
	ownTooLarge := errors.New(node.ErrTooLarge.Error())
	banned := fmt.Errorf("banned: %w", io.EOF)
	targets := []error{
		ownNotFound, ownTooLarge, banned, io.EOF, syscall.ENOENT, fs.ErrNotExist,
		node.ErrNotFound, node.ErrTooLarge, node.ErrConflict, context.Canceled, context.DeadlineExceeded,
	}
	failures := []error{
		ownNotFound, ownTooLarge, banned, io.EOF, &fs.PathError{Op: "open", Err: syscall.ENOENT},
		errors.Join(errors.New(context.Canceled.Error()), errors.New(context.DeadlineExceeded.Error()), io.EOF),
		node.ErrConflict, errors.New(node.ErrConflict.Error()),
		fmt.Errorf("%s: %w", strings.Repeat("long", 2000), banned),
	}
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		rows := nodetest.Group(t, nodes, "rows", node.GroupConfig{Load: func(_ context.Context, key string) (node.Value, error) {
			return node.Value{}, fmt.Errorf("row %s: %w", key, failures[len(key)])
		}})
		lists := nodetest.Group(t, nodes, "lists", node.GroupConfig{Load: rows[0].Get})
		for i, failure := range failures {
			key := strings.Repeat("k", i)
			for _, g := range slices.Concat(rows, lists) {
				for _, err := range []error{second(g.Get(t.Context(), key)), second(g.GetMany(t.Context(), []string{key}))} {
					for _, target := range targets {
						if want := errors.Is(failure, target); errors.Is(err, target) != want {
							t.Errorf("%s: %.80q should match the %T %[3]q: %t", g.Name(), err, target, want)
						}
					}
				}
			}
		}
	})
}

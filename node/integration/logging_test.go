package integration_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/querykey"
	"github.com/p2pcache/p2pcache/internal/setting"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/node/objects"
)

func TestStartWarnsThroughTheDefaultLogger(t *testing.T) {
	var logged logBuffer
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged) // where slog writes by default
	for _, v := range setting.Variables() {
		t.Setenv(v.Name, "")
	}
	t.Setenv("P2PCACHE_GOSSIP", "127.0.0.1:0")
	t.Setenv("P2PCACHE_JOIN", "127.0.0.1:1")
	t.Setenv("P2PCACHE_SECRET", "hunter2")
	t.Setenv("P2PCACHE_SERVICE_HOST", "x")
	cfg, err := node.ConfigFromEnv()
	if err != nil {
		t.Fatal(err)
	}
	n, err := node.Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	waitFor(t, "the warning", func() bool { return strings.Contains(logged.String(), "WARN cannot join any seed") })
	for text, want := range map[string]bool{"variable P2PCACHE_SECRET;": true, "hunter2": false, "SERVICE": false, "INFO": false} {
		if strings.Contains(logged.String(), text) != want {
			t.Errorf("want %q in the log: %t; got %s", text, want, &logged)
		}
	}
}

func TestBlockedLogStopsNothing(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		log := blockedLog(make(chan struct{}))
		defer close(log)
		nodes := s.start(3, func(_ int, cfg *node.Config) { cfg.Logger = zerolog.New(log) })
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{MaxLoads: 1, Load: func(_ context.Context, key string) (node.Value, error) {
			if key == "bad" {
				panic(key)
			}
			return node.Value{Data: []byte(key)}, nil
		}})
		if _, err := groups[0].Get(t.Context(), "bad"); err == nil {
			t.Fatal("the Loader has not panicked")
		}
		nodes[2].Close() // the others log that it does not answer
		began := time.Now()
		mustEcho(t, groups[0], testKeys(50))
		waitFor(t, "the ring has changed", func() bool { return len(nodes[1].Members()) == 2 })
		if err := nodes[1].Leave(t.Context()); err != nil || time.Since(began) > time.Minute {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
	})
}

// blockedLog is a log whose writes wait until it is closed.
type blockedLog chan struct{}

func (l blockedLog) Write(line []byte) (int, error) {
	<-l
	return len(line), nil
}

func TestOpaqueKeysAppearInNoStatisticsErrorsOrLogs(t *testing.T) {
	const token = "s3cr3t-t0ken"
	for _, isOpaque := range []bool{true, false} {
		simulate(t, func(t *testing.T, s simulation) {
			var logged logBuffer
			nodes := s.start(2, func(_ int, cfg *node.Config) { cfg.Logger = zerolog.New(&logged) })
			var groups []*node.Group
			load := func(ctx context.Context, key string) (node.Value, error) {
				switch kind, id, _ := strings.Cut(key, "|"); kind {
				case "panic":
					panic(key)
				case "cycle":
					return groups[0].Get(ctx, key)
				default:
					return node.Value{}, fmt.Errorf("session %q: %w", id, io.EOF)
				}
			}
			groups = nodetest.Group(t, nodes, "sessions", node.GroupConfig{OpaqueKeys: isOpaque, Load: load, MaxValueBytes: 10})
			g, ctx := groups[0], t.Context()
			mustSet(t, g, token, "x")
			for range 5000 {
				mustGet(t, g, token, "x")
			}
			hot, _ := hook.Of(nodes[0]).MostRequested(10)
			shown := []any{hot, append(hook.Of(nodes[0]).Largest(10), hook.Of(nodes[1]).Largest(10)...)}
			codec := node.Codec[string]{Marshal: func(v string) ([]byte, error) { return nil, errors.New(v) }}
			shown = append(shown, node.Typed[string]{Group: g, Codec: codec}.Set(ctx, token, token, 0))
			for _, kind := range append([]string{"cycle", "panic"}, testKeys(10)...) {
				shown = append(shown, second(g.GetMany(ctx, []string{kind + "|" + token})))
			}
			if err := second(g.Get(ctx, "other|"+token)); !errors.Is(err, io.EOF) {
				t.Errorf("got %v, want the loader's error", err)
			}
			g.Set(ctx, token, node.Value{Data: make([]byte, 11)})
			g.RemovePrefix(ctx, token)
			settle()
			for _, text := range append(shown, append(nodes[0].Stats().Problems, nodes[1].Stats().Problems...), &logged) {
				if strings.Contains(fmt.Sprint(text), token) == isOpaque {
					t.Errorf("with OpaqueKeys %t: %v", isOpaque, text)
				}
			}
		})
	}
}

func TestKeysWithoutAnOriginAppearInNoErrorsOrLogs(t *testing.T) {
	const token = "Zq7" // too short to be filtered out of a text
	simulate(t, func(t *testing.T, s simulation) {
		var logged logBuffer
		nodes := s.start(3, func(_ int, cfg *node.Config) { cfg.Logger = zerolog.New(&logged) })
		groups := nodetest.Group(t, nodes, "sessions", node.GroupConfig{MaxBytes: 1 << 20, MaxKeyBytes: 10})
		ctx, tooLong := t.Context(), strings.Repeat(token, 4)
		var errs []error
		for i, g := range groups {
			mustSet(t, g, token, "not a number")
			typed := node.NewTyped(g, node.JSON[int]())
			client := s.client(node.ClientConfig{Server: nodes[i].Self().HTTPAddr})
			errs = append(errs,
				second(typed.Get(ctx, token)),
				second(typed.GetMany(ctx, []string{token})),
				second(g.Update(ctx, token, node.Update{Op: node.Increment})),
				second(g.GetMany(ctx, []string{tooLong})),
				second(g.GetItems(ctx, []string{tooLong})),
				second(client.GetMany(ctx, "sessions", []string{tooLong})),
				g.Set(ctx, token, node.Value{Data: make([]byte, 600<<10)}),
				client.Set(ctx, "sessions", tooLong, node.Value{}),
			)
			if err := g.RemovePrefix(ctx, token); err != nil {
				t.Fatal(err)
			}
		}
		for i, err := range errs {
			if err == nil || strings.Contains(err.Error(), token) {
				t.Errorf("call %d: got %v, want an error without the key", i, err)
			}
		}
		wantInLog(t, &logged, `"prefix":"xxxxx"`, len(groups))
		if text := logged.String(); strings.Contains(text, token) || !strings.Contains(text, `"key":"xxxxx"`) {
			t.Errorf("want refusals without the key, got %s", text)
		}
	})
}

// loggingGroup returns a group on a node of its own, with the node's log.
func loggingGroup(t *testing.T, cfg node.GroupConfig) (*node.Group, *logBuffer) {
	log := new(logBuffer)
	n := newNode(t, node.Config{Logger: zerolog.New(log)})
	return newGroup(t, n, "scores", cfg), log
}

func TestOversizedValueLogIsRateLimited(t *testing.T) {
	large := make([]byte, 600<<10)
	load := func(context.Context, string) (node.Value, error) { return node.Value{Data: large}, nil }
	refuse := func(context.Context, string) (node.Value, error) { return node.Value{}, node.ErrTooLarge }
	key := objects.JoinQuery("Tom", "token=secret")
	get := func(g *node.Group) { g.Get(context.Background(), key) }
	set := func(g *node.Group) { g.Set(context.Background(), key, node.Value{Data: large}) }
	for name, test := range map[string]struct {
		cfg   node.GroupConfig
		do    func(*node.Group)
		raise string
	}{
		"a load over half of the size": {node.GroupConfig{MaxBytes: 1 << 20, Load: load}, get, "size"},
		"a Set over half of the size":  {node.GroupConfig{MaxBytes: 1 << 20, Load: load}, set, "size"},
		"a load over the limit":        {node.GroupConfig{MaxValueBytes: 100, Load: load}, get, `option \"max-value`},
		"a Loader that gives up":       {node.GroupConfig{Load: refuse}, get, `option \"max-value`},
		"a Set over the limit":         {node.GroupConfig{MaxValueBytes: 100, Load: load}, set, `option \"max-value`},
		"a long key":                   {node.GroupConfig{MaxKeyBytes: 2, Load: load}, get, `option \"max-key`},
	} {
		synctest.Test(t, func(t *testing.T) {
			g, log := loggingGroup(t, test.cfg)
			for range 15 {
				test.do(g)
				time.Sleep(time.Second)
			}
			text := log.String()
			if strings.Count(text, "raise the group's "+test.raise) != 2 || strings.Count(text, `"group":"scores","key":"Tom"`) != 2 {
				t.Errorf("%s: want two lines in 15 s with the key, but not its query, got %s", name, text)
			}
		})
	}
}

func TestARefusedLoadIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, log := loggingGroup(t, node.GroupConfig{MaxLoads: 1, Load: func(ctx context.Context, _ string) (node.Value, error) {
			return node.Value{}, sleep(ctx, time.Second)
		}})
		for i := range 500 {
			ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
			go func() { defer cancel(); g.Get(ctx, fmt.Sprint(i)) }()
			time.Sleep(10 * time.Millisecond)
		}
		time.Sleep(time.Minute)
		if text := log.String(); strings.Count(text, "raise the group's max-loads") != 1 {
			t.Errorf("want one line that says what to raise, got %s", text)
		}
	})
}

// wantInLog must be called in a bubble.
func wantInLog(t *testing.T, log *logBuffer, text string, times int) {
	t.Helper()
	settle()
	if got := strings.Count(log.String(), text); got != times {
		t.Errorf("the log has %s %d times, want %d:\n%s", text, got, times, log)
	}
}

func TestShutdownOfALoneMemberLogsNoFault(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		var logged logBuffer
		nodes := s.start(1, func(_ int, cfg *node.Config) { cfg.Logger = zerolog.New(&logged).Level(zerolog.InfoLevel) })
		mustLeave(t, nodes[0])
		wantInLog(t, &logged, "hash ring changed", 0)
		wantInLog(t, &logged, "cannot reach", 0)
	})
}

func TestPurgeIsLoggedOnceOnEachMember(t *testing.T) {
	const purges = 100
	simulate(t, func(t *testing.T, s simulation) {
		var logs [3]logBuffer
		nodes := s.start(len(logs), func(i int, cfg *node.Config) { cfg.Logger = zerolog.New(&logs[i]) })
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: loadAsNamed})
		for range purges {
			mustPurge(t, groups[0])
		}
		time.Sleep(time.Second) // for the logs
		for i := range logs {
			message := "purging the group at the request of another member"
			if i == 0 {
				message = "group purge complete"
			}
			wantInLog(t, &logs[i], `{"level":"info","group":"scores","message":"`+message+`"}`, purges)
			wantInLog(t, &logs[i], "purg", purges)
		}
	})
}

func TestPurgeLogNamesClientAmongPrefixInvalidations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log logBuffer
		n := newNode(t, node.Config{Logger: zerolog.New(&log)})
		g := newGroup(t, n, "scores", node.GroupConfig{Load: loadAsNamed})
		for range 100 {
			g.RemovePrefix(t.Context(), querykey.Join("a", "secret"))
		}
		wantInLog(t, &log, `"group":"scores","prefix":"a","message":"prefix invalidation complete"`, 20)

		request := httptest.NewRequest(http.MethodDelete, "http://localhost/_gocache/scores", nil)
		request.RemoteAddr = "127.0.0.1:4711"
		n.Handler().ServeHTTP(httptest.NewRecorder(), request)
		wantInLog(t, &log, `"group":"scores","client":"127.0.0.1:4711","message":"group purge complete"`, 1)

		time.Sleep(time.Second)
		g.RemovePrefix(t.Context(), "b")
		wantInLog(t, &log, `"suppressed":80,"prefix":"b"`, 1)
	})
}

func TestPurgeIsLoggedWithTheAddressOfAClient(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		var log logBuffer
		nodes := s.start(1, func(_ int, cfg *node.Config) { cfg.Logger = zerolog.New(&log) })
		nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		client := s.client(node.ClientConfig{Server: nodes[0].Self().HTTPAddr})
		if err := client.Purge(t.Context(), "scores"); err != nil {
			t.Fatal(err)
		}
		wantInLog(t, &log, `"group":"scores","client":"`, 1)
	})
}

func TestClusterShutdownIsPromptAndWarnsOnlyOfDrops(t *testing.T) {
	for name, pause := range map[string]time.Duration{"at once": 0, "overlapping": 5 * time.Millisecond, "in turn": 10 * time.Second} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				var log logBuffer
				nodes := s.start(3, func(_ int, cfg *node.Config) { cfg.Logger = zerolog.New(&log) })
				loaded := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: loadAsNamed})
				written := nodetest.Group(t, nodes, "sessions", node.GroupConfig{Replicas: 2})
				own := nodetest.Group(t, nodes[:1], "own", node.GroupConfig{Load: loadAsNamed})[0]
				for i, key := range testKeys(30) {
					mustGet(t, loaded[i%3], key, key)
					mustSet(t, written[i%3], key, key)
					mustGet(t, own, key, key)
				}
				var leaving sync.WaitGroup
				for _, n := range nodes {
					leaving.Go(func() {
						began := time.Now()
						if err := n.Leave(t.Context()); err != nil || time.Since(began) > 2*time.Second {
							t.Errorf("got %v after %v", err, time.Since(began))
						}
					})
					time.Sleep(pause)
				}
				leaving.Wait()
				settle()
				drops := strings.Count(log.String(), `"without_origin":`)
				if drops == 0 {
					t.Error("no member has warned of its entries")
				}
				wantInLog(t, &log, `"level":"warn"`, drops)
				wantInLog(t, &log, `"level":"error"`, 0)
				if pause > time.Second {
					wantInLog(t, &log, `"left":30,"without_origin":0,"groups":["own"]`, 1) // no other member has it
					wantInLog(t, &log, `"left":30,"without_origin":30,"groups":["sessions"]`, 1)
				}
			})
		})
	}
}

func TestLeaveWarnsIfOriginlessEntriesAreRejected(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		var log logBuffer
		nodes := s.start(2, func(_ int, cfg *node.Config) { cfg.Logger = zerolog.New(&log) })
		g := nodetest.Group(t, nodes[:1], "sessions", node.GroupConfig{})[0]
		nodetest.Group(t, nodes[1:], "sessions", node.GroupConfig{MaxValueBytes: 1})
		time.Sleep(5 * time.Second)
		mustSet(t, g, ownedBy(nodes[0], "sessions", 1)[0], "too long")
		nodes[0].Leave(t.Context())
		wantInLog(t, &log, "entries left that other members did not accept", 1)
	})
}

package nodetest_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// errorRecorder keeps the errors of a test, instead of failing it.
type errorRecorder struct {
	testing.TB
	errors []string
}

func (r *errorRecorder) Errorf(format string, args ...any) {
	r.errors = append(r.errors, fmt.Sprintf(format, args...))
}

type team struct {
	Scores  []int
	Players map[string]*player
	Visits  *visits
	Break   *durationpb.Duration
}

type guard struct{ mu sync.Mutex }

type visits struct {
	guard
	Count int
}

func (v *visits) add() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.Count++
}

type player struct {
	Joined time.Time
	Views  atomic.Int64
	rival  *player
}

func loadTeam(context.Context, string) (team, error) {
	a, b := &player{Joined: time.Now()}, new(player)
	a.rival, b.rival = b, a
	return team{[]int{2, 1}, map[string]*player{"a": a, "b": b}, new(visits), durationpb.New(time.Hour)}, nil
}

func TestStartFindsACallerThatModifiesASharedValue(t *testing.T) {
	for name, use := range map[string]func(team){
		"sort":         func(v team) { slices.Sort(v.Scores) },
		"delete":       func(v team) { delete(v.Players, "a") },
		"swap":         func(v team) { v.Players["a"], v.Players["b"] = v.Players["b"], v.Players["a"] },
		"time":         func(v team) { v.Players["a"].Joined = time.Time{} },
		"unexported":   func(v team) { v.Players["a"].rival = new(player) },
		"message":      func(v team) { v.Break.Seconds++ },
		"safe lock":    func(v team) { v.Visits.add() },
		"safe atomic":  func(v team) { v.Players["a"].Views.Add(1) },
		"safe marshal": func(v team) { proto.Marshal(v.Break) },
	} {
		for _, isLocal := range []bool{false, true} {
			var recorder errorRecorder
			t.Run(name, func(t *testing.T) {
				recorder.TB = t
				tags, tagsErr := memo.NewTags(nodetest.Start(&recorder, 1)[0], node.GroupConfig{})
				teams, err := memo.New(tags, "teams", memo.Config[string, team]{Load: loadTeam, Local: isLocal})
				if err := errors.Join(tagsErr, err); err != nil {
					t.Fatal(err)
				}
				red, err := teams.Get(t.Context(), "red")
				if err := errors.Join(err, teams.Remove(t.Context(), "red")); err != nil {
					t.Fatal(err)
				}
				use(red)
			})
			isFound := strings.Contains(fmt.Sprint(recorder.errors), `key "red" in cache "teams" was modified`)
			if isFound == strings.HasPrefix(name, "safe") {
				t.Errorf("%s, with Local %t: got %q", name, isLocal, recorder.errors)
			}
		}
	}
}

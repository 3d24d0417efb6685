package tenure_test

import (
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/proto"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
)

func TestJournalClosedCountsAsLostAfterNameExpires(t *testing.T) {
	testenv.Long(t)
	const maxClosed = 4096
	synctest.Test(t, func(t *testing.T) {
		var n tenure.Node
		n.Init(tenure.Config{Context: t.Context(), Clock: new(hlc.Clock), Timing: tenure.Timing{Pause: time.Second, Term: time.Second}})
		open := func(name string) *tenure.Claim {
			c := n.NewClaim(tenure.ClaimConfig{Name: name, JournalBytes: tenure.JournalBytes(0)})
			c.Open()
			return c
		}
		open("stays")
		time.Sleep(time.Minute)
		for i := range 2 * maxClosed {
			c := open(strconv.Itoa(i))
			c.Close()
			c.Record(tenure.Write{Key: "late", Version: 1})
			time.Sleep(time.Millisecond)
		}
		if kept := len(n.ClosedJournals()); kept > maxClosed+1 {
			t.Errorf("it remembers %d groups", kept)
		}
		first, stays := xxhash.Sum64String("0"), xxhash.Sum64String("stays")
		question, _ := proto.Marshal(&pb.Message{From: 2, WasAlone: true, AgeMs: 30_000, Groups: []uint64{first, stays}})
		answer, err := n.Answer(t.Context(), question)
		var a pb.Message
		if err != nil || proto.Unmarshal(answer, &a) != nil {
			t.Fatal(err)
		}
		for group, want := range map[uint64]bool{first: true, stays: false} {
			if lost := slices.ContainsFunc(a.Logs, func(l *pb.Log) bool { return l.Group == group && l.Lost != 0 }); lost != want {
				t.Errorf("a journal counts as lost: %v, want %v", lost, want)
			}
		}
	})
}

package logqueue_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/logqueue"
)

func TestBlockedOutputDropsAndReportsExcessLines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		unblock := make(chan struct{})
		var batches []string
		q := logqueue.New(10, func(lines []string, dropped int) {
			<-unblock
			batches = append(batches, fmt.Sprint(lines, dropped))
		})
		q.Add("first", 5)
		synctest.Wait()
		added := []bool{q.Add("a", 5), q.Add("b", 5), q.Add("c", 1), q.Add("d", 1)}
		if want := []bool{true, true, false, false}; !slices.Equal(added, want) {
			t.Errorf("Add returned %v, want %v", added, want)
		}

		began := time.Now()
		q.Flush(time.Second)
		close(unblock)
		q.Flush(time.Hour)
		q.Add("later", 100) // a line beyond the limit fits into an empty queue
		q.Flush(time.Hour)
		if took := time.Since(began); took != time.Second {
			t.Errorf("the flushes took %v, want the timeout of the first", took)
		}
		if want := []string{"[first] 0", "[a b] 2", "[later] 0"}; !slices.Equal(batches, want) {
			t.Errorf("wrote %q, want %q", batches, want)
		}
	})
}

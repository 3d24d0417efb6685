package auth_test

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/transport/internal/auth"
)

func TestAReplayedWriteIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v, s := newVerifier("k"), newSigner("k")
		w, r := write("v"), read()
		s.Sign(w, "v")
		s.Sign(r, "")
		if err := v.Verify(w, "v"); err != nil {
			t.Fatal(err)
		}
		for range 40 {
			refused(t, "a write", v.Verify(w, "v"), "")
			other := write("o")
			s.Sign(other, "o")
			if err := v.Verify(other, "o"); err != nil {
				t.Fatal(err)
			}
			if time.Since(began(t, w)) <= auth.AuthWindow && v.Verify(r, "") != nil {
				t.Error("a read was refused")
			}
			time.Sleep(auth.AuthWindow / 10)
		}
	})
}

// began returns the time of a request's signature.
func began(t *testing.T, r *http.Request) time.Time {
	t.Helper()
	var ms int64
	if _, err := fmt.Sscan(r.Header.Get("Gocache-Auth"), &ms); err != nil {
		t.Fatal(err)
	}
	return time.UnixMilli(ms)
}

// TestASignatureFromTheFutureIsNotReplayed uses a signature that stays valid for the longest
// possible time: its time is ahead, and its body arrives slowly.
func TestASignatureFromTheFutureIsNotReplayed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for start := range uint64(30) {
			p, at := auth.NewReplays(), time.Now().Add(time.Duration(start)*time.Minute+auth.AuthWindow)
			for minute := range start + uint64(3*auth.AuthWindow/time.Minute) {
				if minute == start && (p.Check("s", 1, at) != nil || p.Check("s", 100, at) != nil) {
					t.Fatal("a new number was refused")
				}
				if err := p.Check("another", minute, time.Now()); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Minute)
			}
			if p.Check("s", 1, at) == nil || p.Check("s", 100, at) == nil {
				t.Errorf("a number passed again that was seen %d min after the start", start)
			}
		}
	})
}

// TestWritesOvertakeEachOther compares the result with a naive model, in which each number passes
// once.
func TestWritesOvertakeEachOther(t *testing.T) {
	p, now := auth.NewReplays(), time.Now()
	random := rand.New(rand.NewPCG(1, 2))
	seen := map[uint64]bool{}
	for at := range uint64(20_000) {
		n := max(at, 500) - random.Uint64N(500)
		if err := p.Check("s", n, now); (err == nil) == seen[n] {
			t.Fatalf("number %d, seen before: %v: %v", n, seen[n], err)
		}
		seen[n] = true
	}
}

func TestAWriteThatIsTooLateIsRefused(t *testing.T) {
	p, now := auth.NewReplays(), time.Now()
	for _, n := range []uint64{auth.MaxMissing + 1, 1 << 60, 1<<63 - 1} {
		if err := p.Check("s", n, now); err != nil {
			t.Errorf("number %d: %v", n, err)
		}
	}
	if p.Check("s", auth.FewWrites, now) == nil || p.Check("s", 1<<60-auth.MaxMissing, now) == nil {
		t.Error("a number far behind the others passed: nobody remembers whether it was seen")
	}
	if err := p.Check("s", 1<<63-1-auth.MaxMissing, now); err != nil {
		t.Errorf("a number not so far behind was refused: %v", err)
	}
}

func TestTheMemoryOfWritesIsBounded(t *testing.T) {
	v, s := newVerifier("k"), newSigner("k")
	for i := range 2 * auth.MaxMissing {
		r := write("")
		s.Sign(r, "")
		if i%2 == 0 { // as if every other write were lost
			continue
		}
		if err := v.Verify(r, ""); err != nil {
			t.Fatal(err)
		}
	}
	if n := v.Missing(); n > auth.MaxMissing {
		t.Errorf("%d numbers are waited for, want at most %d", n, auth.MaxMissing)
	}
}

// TestManySignersLockOutNobody has many signers write once, as commands in a loop do. There are ten
// times as many as there is room for sessions.
func TestManySignersLockOutNobody(t *testing.T) {
	testenv.Long(t)
	const signers, mostBytes = 10 * auth.MaxSessions, 20 << 20
	p, at := auth.NewReplays(), func(i int) time.Time { return time.UnixMilli(int64(i) * 900_000 / signers) }
	before := heap()
	for i := range signers {
		if err := p.Check(fmt.Sprint(i), 1, at(i)); err != nil {
			t.Fatalf("signer %d: %v", i, err)
		}
	}
	took := heap() - before
	t.Logf("%d signers take %d KiB", signers, took>>10)
	if took > mostBytes {
		t.Errorf("%d signers take %d bytes, want at most %d", signers, took, mostBytes)
	}
	for i := range signers {
		if p.Check(fmt.Sprint(i), 1, at(i)) == nil {
			t.Fatalf("the write of signer %d passed again", i)
		}
	}
}

// heap returns the memory in use, in bytes.
func heap() int64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// TestOldestSignaturesAreRefusedOnOverflow has more signers write than can be remembered. The
// latest writes must still pass, and no write may pass twice.
func TestOldestSignaturesAreRefusedOnOverflow(t *testing.T) {
	testenv.Long(t)
	synctest.Test(t, func(t *testing.T) {
		const signers, perSecond = auth.MaxWrites * 3 / 2, 5000
		p, start := auth.NewReplays(), time.Now()
		for i := range signers {
			if i%perSecond == 0 {
				time.Sleep(time.Second)
			}
			if err := p.Check(fmt.Sprint(i), 1, time.Now()); err != nil {
				t.Fatalf("signer %d: %v", i, err)
			}
		}
		for i := range signers {
			if p.Check(fmt.Sprint(i), 1, start.Add(time.Duration(1+i/perSecond)*time.Second)) == nil {
				t.Fatalf("the write of signer %d passed again", i)
			}
		}
		if _, n := p.Len(); n > auth.MaxWrites {
			t.Errorf("%d writes are remembered, want at most %d", n, auth.MaxWrites)
		}
		refused(t, "an old signature", p.Check("slow", 1, start), "too old for replay protection")
		time.Sleep(3*auth.AuthWindow + time.Second)
		if err := p.Check("slow", 2, time.Now().Add(-auth.AuthWindow)); err != nil {
			t.Errorf("later, a signature of five minutes ago: %v", err)
		}
		if _, n := p.Len(); n != 1 {
			t.Errorf("%d writes are remembered, want 1", n)
		}
	})
}

// TestTheMemoryOfSessionsIsBounded has more signers write often than there is room for sessions.
// All writes must pass, and none twice.
func TestTheMemoryOfSessionsIsBounded(t *testing.T) {
	testenv.Long(t)
	synctest.Test(t, func(t *testing.T) {
		const signers, first = auth.MaxSessions + 1000, auth.FewWrites
		p := auth.NewReplays()
		var times []time.Time
		for round := range uint64(3) {
			times = append(times, time.Now())
			for i := range signers {
				id := fmt.Sprint((i + int(round)*500) % signers) // others find no room each time
				if err := p.Check(id, first+round, times[round]); err != nil {
					t.Fatalf("write %d of signer %s: %v", round, id, err)
				}
			}
			for before := range round + 1 {
				for i := range signers {
					if time.Since(times[before]) <= 2*auth.AuthWindow && p.Check(fmt.Sprint(i), first+before, times[before]) == nil {
						t.Fatalf("write %d of signer %d passed again in round %d", before, i, round)
					}
				}
			}
			time.Sleep(2 * auth.AuthWindow)
		}
		if n, _ := p.Len(); n > 2*auth.MaxSessions {
			t.Errorf("%d sessions are remembered", n)
		}
	})
}

package hitratio

import (
	"flag"
	"fmt"
	"math"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/p2pcache/p2pcache/scripts/bench/caches"
)

var (
	tracesFlag []string
	aloneFlag  = flag.Bool("alone", false, "compare p2pcache only with the bound, which takes much less time")
	sizesFlag  = flag.String("sizes", "2%,30%", "sizes of the caches, as parts of a trace's distinct keys")
)

func init() {
	flag.Func("trace", "`FILE` of one decimal key per line, which may be gzipped; may be given again (default: made-up traces)", func(file string) error {
		tracesFlag = append(tracesFlag, file)
		return nil
	})
}

// policies are compared.
var policies = []caches.Kind{caches.P2PCache, caches.LRU, caches.S3FIFO, caches.Otter, caches.Theine, caches.Ristretto}

// bound is the name of the policy that knows the future: see belady.
const bound = "Belady"

// hits are percentages, by policy.
type hits map[string]struct{ entries, bytes float64 }

// BenchmarkHitRatio replays traces of keys, and reports the share of the accesses that each cache
// could answer: with equal numbers of entries, and, in bytes, with values of 16 B to 4 KiB in equal
// budgets. The bound may refuse to take in what it gets.
func BenchmarkHitRatio(b *testing.B) {
	if *aloneFlag {
		policies = []caches.Kind{caches.P2PCache}
	}
	mean := make(hits)
	var all []hits
	for _, t := range traces(b) {
		for size := range strings.SplitSeq(*sizesFlag, ",") {
			found, err := compare(t, percent(b, size)/100)
			if err != nil {
				b.Fatal(err)
			}
			all = append(all, found)
			report(b, fmt.Sprintf("trace=%s/size=%s", t.name, size), found)
		}
	}
	for name := range all[0] {
		sum := mean[name]
		for _, found := range all {
			sum.entries += found[name].entries / float64(len(all))
			sum.bytes += found[name].bytes / float64(len(all))
		}
		mean[name] = sum
	}
	report(b, "trace=mean/size=all", mean)
}

func report(b *testing.B, row string, found hits) {
	for _, name := range append(names(), bound) {
		b.Run(row+"/peer="+name, func(b *testing.B) {
			b.ReportMetric(found[name].entries, "hits-%")
			if name != bound {
				b.ReportMetric(found[name].bytes, "bytes-hit-%")
			}
			b.ReportMetric(0, "ns/op") // of no interest
		})
	}
}

func names() (all []string) {
	for _, kind := range policies {
		all = append(all, kind.Name)
	}
	return all
}

// compare replays t on each policy, several at once. The caches have room for a part of the keys.
func compare(t trace, part float64) (hits, error) {
	entries := max(int(part*float64(len(t.keys))), 1)
	outcomes := make([][2]outcome, len(policies))
	best := 0
	var work errgroup.Group
	work.SetLimit(runtime.GOMAXPROCS(0))
	for i, kind := range policies {
		work.Go(func() (err error) {
			outcomes[i][0], err = replayEntries(kind, t, entries)
			return err
		})
		work.Go(func() (err error) {
			outcomes[i][1], err = replayBytes(kind, t, bytesOf(t, part))
			return err
		})
	}
	work.Go(func() error {
		best = belady(t, entries)
		return nil
	})
	if err := work.Wait(); err != nil {
		return nil, err
	}
	found := make(hits)
	for i, name := range names() {
		found[name] = struct{ entries, bytes float64 }{outcomes[i][0].hitPercent(), outcomes[i][1].bytePercent()}
	}
	found[bound] = struct{ entries, bytes float64 }{100 * float64(best) / float64(len(t.accesses)), math.NaN()}
	return found, nil
}

func percent(b *testing.B, size string) float64 {
	n, err := strconv.ParseFloat(strings.TrimSuffix(size, "%"), 64)
	if err != nil || !(n > 0 && n <= 100) {
		b.Fatalf("-sizes %s: want parts above 0%% and up to 100%%", *sizesFlag)
	}
	return n
}

func traces(b *testing.B) []trace {
	if len(tracesFlag) == 0 {
		accesses := 1_000_000
		if testing.Short() {
			accesses /= 10
		}
		return synthetic(accesses)
	}
	var all []trace
	for _, file := range tracesFlag {
		t, err := readTrace(file)
		if err != nil {
			b.Fatal(err)
		}
		all = append(all, t)
	}
	return all
}

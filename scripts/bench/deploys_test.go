package bench

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"
	"time"
)

var binFlag = flag.String("bin", "", "folder of the programs chaos, p2pcache and groupcached")

// BenchmarkDeploys breaks clusters of five processes under load, p2pcache's and groupcache's behind
// memberlist, and reports what clients and the origin notice from the fault on.
func BenchmarkDeploys(b *testing.B) {
	if *binFlag == "" {
		b.Skip("-bin is not given")
	}
	keys, args := 10_000, []string{"--json", "--counts", "--read-only", "--steady", "2s"} // groupcache takes no writes
	if testing.Short() {
		keys, args = 1000, append(args, "--duration", "5s")
	}
	args = append(args, "--keys", strconv.Itoa(keys))
	for _, fault := range []string{"kill9", "rolling", "join", "stop3"} {
		for _, name := range peerKinds {
			if !takesPart(name) {
				continue
			}
			program := map[string]string{p2pcache: "p2pcache", "groupcache": "groupcached"}[name]
			b.Run("fault="+fault+"/peer="+name, func(b *testing.B) {
				found := breakCluster(b, append(args[:len(args):len(args)], "--binary", filepath.Join(*binFlag, program), fault))
				b.ReportMetric(float64(found.Faulty.Errors), "errors")
				b.ReportMetric(float64(found.Loads)/float64(keys), "loads/key")
				b.ReportMetric(float64(found.Faulty.P99), "p99-ns")
				b.ReportMetric(float64(found.Faulty.Longest), "max-ns")
				b.ReportMetric(0, "ns/op") // of no interest
			})
		}
	}
}

// outcome is the part of chaos's result that is compared. Its checks count the keys of p2pcache's
// ring, and so do not fit groupcache.
type outcome struct {
	Faulty struct {
		Errors       int
		P99, Longest time.Duration
	}
	Loads   uint64 // of the origin
	Failure string
}

func breakCluster(b *testing.B, args []string) (found outcome) {
	var out, log bytes.Buffer
	cmd := exec.Command(filepath.Join(*binFlag, "chaos"), args...)
	cmd.Env = append(os.Environ(), "TMPDIR="+b.TempDir())
	cmd.Stdout, cmd.Stderr = &out, &log // its verdicts do not apply to groupcache
	err := cmd.Run()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == 1 && out.Len() > 0 {
		err = nil // a figure is beyond its limit
	}
	if err == nil {
		err = json.Unmarshal(out.Bytes(), &found)
	}
	if err == nil && found.Failure != "" {
		err = errors.New(found.Failure)
	}
	if err != nil {
		b.Fatalf("%v\n%s", err, &log)
	}
	return found
}

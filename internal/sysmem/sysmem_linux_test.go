package sysmem_test

import (
	"strings"
	"syscall"
	"testing"

	"github.com/p2pcache/p2pcache/internal/sysmem"
	"github.com/p2pcache/p2pcache/internal/testenv"
)

func TestAResourceLimitCountsWithoutWhatIsMappedAlready(t *testing.T) {
	testenv.SkipUnderRace(t, "the detector maps terabytes")
	const limit = 4 << 30
	if before := sysmem.Read(); before.Bytes < limit {
		t.Skipf("there is a lower limit: %+v", before)
	}
	for name, resource := range map[string]int{"ulimit -v": syscall.RLIMIT_AS, "ulimit -d": syscall.RLIMIT_DATA} {
		var was syscall.Rlimit
		syscall.Getrlimit(resource, &was)
		if err := syscall.Setrlimit(resource, &syscall.Rlimit{Cur: limit, Max: was.Max}); err != nil {
			t.Fatal(err)
		}
		got := sysmem.Read()
		syscall.Setrlimit(resource, &was)
		if !strings.HasPrefix(got.SetBy, name) || got.Bytes <= 0 || got.Bytes >= limit/4*3 {
			t.Errorf("%s of 4 GiB: got %+v", name, got)
		}
	}
}

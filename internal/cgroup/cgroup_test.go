package cgroup_test

import (
	"math"
	"testing"
	"testing/fstest"

	"github.com/p2pcache/p2pcache/internal/cgroup"
)

const version2Mount = "30 24 0:26 / /cg rw,nosuid shared:4 - cgroup2 cgroup2 rw\n"

func hostWith(cgroups, mounts string, files map[string]string) fstest.MapFS {
	root := fstest.MapFS{
		"proc/self/cgroup":    {Data: []byte(cgroups)},
		"proc/self/mountinfo": {Data: []byte(mounts)},
	}
	for name, text := range files {
		root[name] = &fstest.MapFile{Data: []byte(text + "\n")}
	}
	return root
}

func TestTheCPUQuotaIsTheLowestOfTheCgroupAndItsAncestors(t *testing.T) {
	type files = map[string]string
	none := math.Inf(1)
	for name, c := range map[string]struct {
		cgroups, mounts string
		files           files
		want            float64
	}{
		"no cgroups":  {want: none},
		"a container": {"0::/\n", version2Mount, files{"cg/cpu.max": "50000 100000"}, 0.5},
		"no limit":    {"0::/\n", version2Mount, files{"cg/cpu.max": "max 100000"}, none},
		"a parent's limit": {"0::/pod/app/leaf\n", version2Mount, files{
			"cg/pod/cpu.max": "90000 100000", "cg/pod/app/cpu.max": "400000 100000",
		}, 0.9},
		"a sibling's limit": {"0::/a\n", version2Mount, files{"cg/b/cpu.max": "1000 100000"}, none},
		"colons in the name": {"0::/pod.slice:cri:1\n", version2Mount, files{
			"cg/pod.slice:cri:1/cpu.max": "20000 10000",
		}, 2},
		"version 1 beside version 2": {
			"5:cpuset:/\n4:cpu,cpuacct:/docker/1\n0::/\n",
			version2Mount + "31 24 0:27 /docker/1 /v1/cpu,cpuacct ro - cgroup cgroup rw,cpu,cpuacct\n",
			files{"v1/cpu,cpuacct/cpu.cfs_quota_us": "100000", "v1/cpu,cpuacct/cpu.cfs_period_us": "100000"},
			1,
		},
		"version 1 without a limit": {
			"1:cpu:/\n", "31 24 0:27 / /v1 rw - cgroup cgroup rw,cpu\n",
			files{"v1/cpu.cfs_quota_us": "-1", "v1/cpu.cfs_period_us": "100000"},
			none,
		},
		"a mount of another cgroup": {
			"0::/app2\n", "30 24 0:26 /app /cg rw - cgroup2 none rw\n", files{"cg/cpu.max": "1000 100000"}, none,
		},
		"escapes": {
			`0::/a\x2db` + "\n", `30 24 0:26 /a\134x2db /my\040cg rw - cgroup2 none rw` + "\n",
			files{"my cg/cpu.max": "25000 100000"},
			0.25,
		},
	} {
		got := cgroup.CPUQuota(hostWith(c.cgroups, c.mounts, c.files))
		if got != c.want {
			t.Errorf("%s: %v cores, want %v", name, got, c.want)
		}
	}
}

func FuzzCPUQuota(f *testing.F) {
	f.Add("0::/\n", version2Mount, "50000 100000")
	f.Add("0::/../..\n", version2Mount, "0 0")
	f.Fuzz(func(t *testing.T, cgroups, mounts, limit string) {
		got := cgroup.CPUQuota(hostWith(cgroups, mounts, map[string]string{"cg/cpu.max": limit}))
		if math.IsNaN(got) || got < 0 {
			t.Errorf("%v cores", got)
		}
	})
}

func TestTheMemoryLimitIsTheLowestMaxOrHighOfTheCgroupAndItsAncestors(t *testing.T) {
	type files = map[string]string
	for want, files := range map[int64]files{
		math.MaxInt64: {"cg/slice/unit/memory.max": "max", "cg/slice/unit/memory.high": "max", "cg/other/memory.high": "1"},
		100:           {"cg/slice/unit/memory.max": "max", "cg/slice/unit/memory.high": "100"},
		200:           {"cg/slice/unit/memory.max": "200", "cg/slice/unit/memory.high": "900"},
		300:           {"cg/slice/unit/memory.max": "900", "cg/slice/memory.high": "300"},
		400:           {"cg/memory.max": "400", "cg/slice/memory.high": "900"},
	} {
		if got := cgroup.MemoryBytes(hostWith("0::/slice/unit\n", version2Mount, files)); got != want {
			t.Errorf("%v: %d bytes, want %d", files, got, want)
		}
	}
}

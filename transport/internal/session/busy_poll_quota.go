package session

import (
	"io/fs"
	"math"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// cpuQuota returns how many cores the cgroups of this process allow, or +Inf. GOMAXPROCS does not
// show a quota of one core: the runtime rounds a quota up to at least 2. It is read once.
var cpuQuota = sync.OnceValue(func() float64 { return readCPUQuota(os.DirFS("/")) })

// readCPUQuota returns the lowest quota of the process's cgroup and its ancestors, in cores. root
// is the root of the file system. The formats are those of cgroups(7) and proc_pid_mountinfo(5).
func readCPUQuota(root fs.FS) float64 {
	lowest := math.Inf(1)
	cgroup, fsType := cpuCgroup(readText(root, "/proc/self/cgroup"))
	for line := range strings.Lines(readText(root, "/proc/self/mountinfo")) {
		mount, ok := parseMount(line)
		if !ok || mount.fsType != fsType {
			continue
		}
		// In a container, the mount may show only a part of the hierarchy.
		below, visible := strings.CutPrefix(cgroup+"/", strings.TrimSuffix(mount.root, "/")+"/")
		if !visible {
			continue
		}
		dir := mount.point
		for name := range strings.SplitSeq("/"+below, "/") {
			dir = path.Join(dir, name)
			lowest = min(lowest, quotaOf(root, dir))
		}
	}
	return lowest
}

// cpuCgroup returns the cgroup that limits CPU time, and the type of its file system. A host may
// have both versions. Version 1 then counts if it has the controller.
func cpuCgroup(cgroups string) (cgroup, fsType string) {
	for line := range strings.Lines(cgroups) {
		fields := strings.SplitN(strings.TrimSuffix(line, "\n"), ":", 3)
		switch {
		case len(fields) < 3:
		case slices.Contains(strings.Split(fields[1], ","), "cpu"):
			return fields[2], "cgroup"
		case fields[0] == "0":
			cgroup, fsType = fields[2], "cgroup2"
		}
	}
	return cgroup, fsType
}

// mount says that the directory root of a file system appears at point.
type mount struct{ root, point, fsType string }

// mountEscapes undoes the escapes of paths in mountinfo.
var mountEscapes = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)

func parseMount(line string) (m mount, ok bool) {
	before, after, _ := strings.Cut(line, " - ")
	ofMount, ofSystem := strings.Fields(before), strings.Fields(after)
	if len(ofMount) < 5 || len(ofSystem) == 0 {
		return mount{}, false
	}
	return mount{
		root:   mountEscapes.Replace(ofMount[3]),
		point:  mountEscapes.Replace(ofMount[4]),
		fsType: ofSystem[0],
	}, true
}

// quotaOf returns the quota of the cgroup in dir, in cores, or +Inf. Without a limit, version 2 has
// the quota "max", and version 1 has -1.
func quotaOf(root fs.FS, dir string) float64 {
	quotaText, periodText, isVersion2 := strings.Cut(readText(root, dir+"/cpu.max"), " ")
	if !isVersion2 {
		quotaText = readText(root, dir+"/cpu.cfs_quota_us")
		periodText = readText(root, dir+"/cpu.cfs_period_us")
	}
	quota, quotaErr := strconv.ParseUint(quotaText, 10, 64)
	period, periodErr := strconv.ParseUint(periodText, 10, 64)
	if quotaErr != nil || periodErr != nil || period == 0 {
		return math.Inf(1)
	}
	return float64(quota) / float64(period)
}

// readText returns the content of a file without the white space around it. A file that cannot be
// read is empty, as on systems without cgroups.
func readText(root fs.FS, absolute string) string {
	text, _ := fs.ReadFile(root, strings.TrimPrefix(absolute, "/"))
	return strings.TrimSpace(string(text))
}

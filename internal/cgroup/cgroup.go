// Package cgroup reads the limits that Linux's control groups put on this process. The formats are
// those of cgroups(7) and proc_pid_mountinfo(5).
package cgroup

import (
	"io/fs"
	"math"
	"path"
	"slices"
	"strconv"
	"strings"
)

// CPUQuota returns the lowest quota of the process's cgroup and its ancestors, in cores, or +Inf.
// root is the root of the file system.
func CPUQuota(root fs.FS) float64 {
	lowest := math.Inf(1)
	for _, dir := range directories(root, "cpu") {
		lowest = min(lowest, quotaOf(root, dir))
	}
	return lowest
}

// MemoryBytes returns the lowest memory.max or memory.high of the process's cgroup and its
// ancestors, or math.MaxInt64. Above memory.high, the kernel throttles a process almost to a halt.
// Only version 2 has these files. root is the root of the file system.
func MemoryBytes(root fs.FS) int64 {
	lowest := int64(math.MaxInt64)
	for _, dir := range directories(root, "memory") {
		for _, name := range []string{"/memory.max", "/memory.high"} {
			if bytes, err := strconv.ParseInt(readText(root, dir+name), 10, 64); err == nil && bytes > 0 {
				lowest = min(lowest, bytes)
			}
		}
	}
	return lowest
}

// directories returns those of the process's cgroup and of its visible ancestors.
func directories(root fs.FS, controller string) (dirs []string) {
	cgroups := byFileSystem(readText(root, "/proc/self/cgroup"), controller)
	for line := range strings.Lines(readText(root, "/proc/self/mountinfo")) {
		mount, ok := parseMount(line)
		cgroup, isMember := cgroups[mount.fsType]
		if !ok || !isMember {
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
			dirs = append(dirs, dir)
		}
	}
	return slices.Compact(dirs)
}

// byFileSystem returns the process's cgroups that may have a controller, by the type of their file
// system. A host may have both versions, and only one of them has the controller's files.
func byFileSystem(list, controller string) map[string]string {
	cgroups := map[string]string{}
	for line := range strings.Lines(list) {
		fields := strings.SplitN(strings.TrimSuffix(line, "\n"), ":", 3)
		switch {
		case len(fields) < 3:
		case slices.Contains(strings.Split(fields[1], ","), controller):
			cgroups["cgroup"] = fields[2]
		case fields[0] == "0":
			cgroups["cgroup2"] = fields[2]
		}
	}
	return cgroups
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

package origin

import (
	"io/fs"
	"syscall"
	"time"
)

// changeTime returns the time of a file's last status change, or the zero time if it is unknown.
func changeTime(info fs.FileInfo) time.Time {
	if stat, ok := info.Sys().(*syscall.Stat_t); ok {
		return time.Unix(stat.Ctim.Unix())
	}
	return time.Time{}
}

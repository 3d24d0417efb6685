package origin

import (
	"io/fs"
	"syscall"
	"time"
)

// changeTime returns the time of a file's last status change, or the zero time if it is unknown.
func changeTime(info fs.FileInfo) time.Time {
	if stat, ok := info.Sys().(*syscall.Stat_t); ok {
		return time.Unix(stat.Ctimespec.Unix())
	}
	return time.Time{}
}

// inode returns the number of a file in its file system, or 0 if it is unknown.
func inode(info fs.FileInfo) uint64 {
	if stat, ok := info.Sys().(*syscall.Stat_t); ok {
		return stat.Ino
	}
	return 0
}

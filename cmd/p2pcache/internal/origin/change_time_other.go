//go:build !linux && !darwin

package origin

import (
	"io/fs"
	"time"
)

// changeTime returns the zero time, which means unknown. So each load reads its file.
func changeTime(fs.FileInfo) time.Time { return time.Time{} }

// inode returns 0, which means unknown.
func inode(fs.FileInfo) uint64 { return 0 }

//go:build !linux && !darwin

package origin

import (
	"io/fs"
	"time"
)

// changeTime returns the zero time, which means unknown. So each load reads its file.
func changeTime(fs.FileInfo) time.Time { return time.Time{} }

package origin

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"time"

	"github.com/cespare/xxhash/v2"
)

// A file up to maxDigested bytes is read whole for its digest. Of a larger one, only samples are
// read, because its first byte would have to wait for its last.
const (
	maxDigested = 32 << 20
	samples     = 16
	sampleBytes = 16 << 10
)

// fileVersion is the version of a file. Reproducible builds give each release the same modification
// time, so time and size are not enough. Members may have copies of the directory, so they can
// differ in the stamp of one content.
type fileVersion struct {
	modified, size int64
	digest         uint64
	stamp          uint64 // of the file on the member that made the version
	made           int64  // in Unix nanoseconds; 0 unless the version is sampled
}

// Members without file digests write and compare only the first line of a version.
const (
	timeAndSizeFormat = `"%x-%x"`
	fileVersionFormat = timeAndSizeFormat + "\n%x %x %x"
)

func timeAndSize(info fs.FileInfo) string {
	return fmt.Sprintf(timeAndSizeFormat, info.ModTime().UnixNano(), info.Size())
}

func (v fileVersion) String() string {
	return fmt.Sprintf(fileVersionFormat, v.modified, v.size, v.digest, v.stamp, v.made)
}

// parseFileVersion is the inverse of String. It ignores what provisional adds.
func parseFileVersion(text string) (v fileVersion, ok bool) {
	_, err := fmt.Sscanf(text, fileVersionFormat, &v.modified, &v.size, &v.digest, &v.stamp, &v.made)
	return v, err == nil
}

// isSampled reports whether the digest may miss a change.
func (v fileVersion) isSampled() bool { return v.size > maxDigested }

// etag is the same for two versions only if they have the same content.
func (v fileVersion) etag() string {
	if v.isSampled() {
		return fmt.Sprintf(`"%x-%x-%x-%x"`, v.modified, v.size, v.digest, v.stamp)
	}
	return fmt.Sprintf(`"%x-%x-%x"`, v.modified, v.size, v.digest)
}

// stampOf returns a number that changes if a file is written or replaced. It leaves out the device,
// whose number differs between the machines that share a volume.
func stampOf(info fs.FileInfo) uint64 {
	return xxhash.Sum64(fmt.Appendln(nil, timeAndSize(info), inode(info), changeTime(info).UnixNano()))
}

// digestOf returns the digest of a file of some size. Snapshots store it, so it must not change.
func digestOf(ctx context.Context, file io.ReaderAt, size int64) (uint64, error) {
	const blockBytes = 128 << 10
	length, step := min(size, blockBytes), int64(blockBytes)
	if size > maxDigested {
		length, step = sampleBytes, (size-sampleBytes)/(samples-1)+1 // so the last byte counts
	}
	sum, block := xxhash.New(), make([]byte, length)
	for offset := int64(0); offset < size && ctx.Err() == nil; offset += step {
		n, err := file.ReadAt(block, offset)
		if err != nil && err != io.EOF {
			return 0, err
		}
		_, _ = sum.Write(block[:n]) // it never fails
	}
	return sum.Sum64(), ctx.Err()
}

// isRecent reports whether a file that has changed at some time may change again and keep it.
func isRecent(changed, now time.Time) bool { return now.Sub(changed).Abs() < minAgeOfChange }

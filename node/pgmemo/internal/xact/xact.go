// Package xact has the snapshots of PostgreSQL, by which polls say which commits they have covered.
package xact

import (
	"fmt"
	"strconv"
	"strings"
)

// Snapshot is a pg_snapshot: the transactions below xmax that are not open. It is immutable.
type Snapshot struct {
	xmax uint64
	open []uint64
}

// Clock counts the transactions that have ended. It orders the snapshots of one server, and two
// with the same clock are equal.
func (s Snapshot) Clock() uint64 { return s.xmax - uint64(len(s.open)) }

// IsAfter compares snapshots of one server.
func (s Snapshot) IsAfter(other Snapshot) bool { return s.Clock() > other.Clock() }

func (s Snapshot) String() string {
	xmax := max(s.xmax, 1)
	xmin, open := xmax, make([]string, len(s.open))
	for i, xid := range s.open {
		xmin, open[i] = min(xmin, xid), strconv.FormatUint(xid, 10)
	}
	return fmt.Sprintf("%d:%d:%s", xmin, xmax, strings.Join(open, ","))
}

// MarshalText implements encoding.TextMarshaler.
func (s Snapshot) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText accepts only what the server does, so that a damaged cursor cannot fail all polls.
func (s *Snapshot) UnmarshalText(text []byte) error {
	invalid := fmt.Errorf("invalid PostgreSQL snapshot %.64q", text)
	parts := strings.Split(string(text), ":")
	if len(parts) != 3 {
		return invalid
	}
	var xids []uint64 // the open ones, and then xmax
	var last uint64
	for number := range strings.SplitSeq(strings.TrimPrefix(parts[2]+","+parts[1], ","), ",") {
		xid, err := strconv.ParseUint(number, 10, 63)
		if err != nil || xid <= last {
			return invalid
		}
		xids, last = append(xids, xid), xid
	}
	s.xmax, s.open = last, xids[:len(xids)-1]
	return nil
}

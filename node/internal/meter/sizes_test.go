package meter_test

import (
	"testing"

	"github.com/p2pcache/p2pcache/node/internal/meter"
)

func TestSizesExpectAShortValueToStayShortAmongLongOnes(t *testing.T) {
	var s meter.Sizes
	if bytes, known := s.Bytes(); known || bytes < 1<<20 {
		t.Errorf("without any value, %d bytes are expected; known: %v", bytes, known)
	}
	s.Note(1<<32+1, 100)
	for range 100 {
		s.Note(2<<32, 1<<20)
	}
	short, _ := s.BytesOf(1<<32 + 1)
	if long, known := s.BytesOf(2 << 32); short > 4<<10 || long < 900<<10 || !known {
		t.Errorf("expected are %d and %d bytes; known: %v", short, long, known)
	}
}

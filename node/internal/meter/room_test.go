package meter_test

import (
	"testing"
	"testing/synctest"

	"github.com/p2pcache/p2pcache/node/internal/meter"
)

func TestRoomAdmitsNoMoreValuesThanFit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sizes meter.Sizes
		sizes.Note(1, 400)
		room := meter.NewRoom(&sizes, 1000)
		if first, second := room.Enter(), room.Enter(); !first || !second {
			t.Fatal("two values do not fit")
		}
		third := make(chan bool, 1)
		go func() { third <- room.Enter() }()
		if synctest.Wait(); len(third) > 0 {
			t.Fatal("a third value does not wait")
		}
		room.Leave(400)
		room.Leave(400)
		if <-third || room.Take(201) || !room.Take(200) {
			t.Error("the rest is not 200 bytes")
		}
	})
}

func TestRoomOfAnEmptyReplyFitsAnyValue(t *testing.T) {
	if room := meter.NewRoom(new(meter.Sizes), 10); room.Fit() != 1 || !room.Take(1<<30) || room.Take(1) {
		t.Error("it has room for no value, or for two")
	}
}

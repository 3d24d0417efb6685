package keymerge_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"testing"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/keymerge"
)

func TestKeysComeOnceAndInOrder(t *testing.T) {
	pages := [][]string{{"ac", "", "f"}, {""}, {"", "abc", "dfg"}} // a letter is a key
	fetch := func(_ context.Context, member int, from []byte) (keys [][]byte, next []byte) {
		if len(from)+1 < len(pages[member]) {
			next = make([]byte, len(from)+1)
		}
		return slices.Collect(slices.Chunk([]byte(pages[member][len(from)]), 1)), next
	}
	var got bytes.Buffer
	err := keymerge.Run(t.Context(), len(pages), fetch, func(key []byte) error { got.Write(key); return nil })
	if err != nil || got.String() != "abcdfg" {
		t.Errorf("got %q, %v", &got, err)
	}
}

func TestAFailedOutputEndsEndlessLists(t *testing.T) {
	fetch := func(context.Context, int, []byte) ([][]byte, []byte) { return [][]byte{nil}, []byte("more") }
	if err := keymerge.Run(t.Context(), 40, fetch, func([]byte) error { return io.ErrClosedPipe }); !errors.Is(err, io.ErrClosedPipe) {
		t.Errorf("got %v", err)
	}
}

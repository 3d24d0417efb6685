package objects_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/node/objects"
)

func TestWrongCredentialsOnOneMemberSpareOthers(t *testing.T) {
	var b bucket
	nodes := nodetest.Start(t, 3)
	groups := groupOn(t, b.config(), nodes[:2]...)
	refused := errors.Join(errors.New("the access key is wrong"), objects.ErrRefused)
	groupOn(t, objects.Config{
		ChunkBytes: chunk,
		Stat:       func(context.Context, string) (objects.Info, error) { return objects.Info{}, refused },
		Read:       func(context.Context, string, string, []byte, int64) error { return refused },
	}, nodes[2])
	failed := 0
	for i := range 40 {
		key := fmt.Sprint("file-", i)
		data := b.put(key, "1", content(byte(i), 3*chunk))
		if _, err := readAll(t.Context(), groups[0], key); err != nil {
			failed++
			continue
		}
		wantContent(t, groups[1], key, data)
	}
	if failed > 3 {
		t.Errorf("%d downloads have failed, want at most the first 3 that the member has a part of", failed)
	}
}

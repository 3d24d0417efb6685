package objects_test

import (
	"testing"

	"github.com/p2pcache/p2pcache/node/objects"
)

const goldenRecord = "\x01\xb8\x17\xd0\x0f\x00\x06v 1\x1e\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\xff\xff\x00\x00\x00\x02\x08Etag\x02x\x00"

func TestMembersAndSnapshotsShareTheseParts(t *testing.T) {
	var b bucket
	data, g := b.put("a", "v 1", content(1, 1500), "Etag", "x"), alone(t, b.config())
	wantContent(t, g, "a", data)
	for key, want := range map[string]string{"a\x00,info": goldenRecord, "a\x001000,500,,v+1": string(data[1000:])} {
		if got, err := g.Parts().Get(t.Context(), key); got.String() != want {
			t.Errorf("%q is %q, %v", key, got, err)
		}
	}
	b.wantAsked(t, 1, len(data))
}

func FuzzRecord(f *testing.F) {
	f.Add([]byte(goldenRecord))
	f.Fuzz(func(t *testing.T, data []byte) {
		if once, err := objects.Recode(data); err == nil {
			if twice, err := objects.Recode(once); err != nil || len(twice) != len(once) {
				t.Errorf("%q became %q, %v", once, twice, err)
			}
		}
	})
}

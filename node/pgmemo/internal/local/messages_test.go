package local

import (
	"reflect"
	"testing"
)

// During a deploy, other instances depend on these bytes.
const (
	goldenChange  = "\x01\x01e\x03\x055:7:5\x03\x08\x02\x01\x00\x00\x00\x00\x00\x00"
	goldenResults = "\x02\x01e\x01p\x06\x01k\x08\x02\x01\x00\x00\x00\x00\x00\x00\x01v"
)

type text string

func (text) Size() int64 { return 0 }

func (v text) Marshal() ([]byte, error) { return []byte(v), nil }

func TestMessagesKeepTheirBytes(t *testing.T) {
	ch := change{epoch: "e", from: 3, tags: []tagID{0x102}, hasDDL: true, isTagged: true}
	if err := ch.to.UnmarshalText([]byte("5:7:5")); err != nil {
		t.Fatal(err)
	}
	if got := ch.marshal(); string(got) != goldenChange {
		t.Errorf("got the change %q", got)
	}
	r := loaded{key: "k", mark: mark{epoch: "e", purge: "p", clock: 6}, tags: []tagID{0x102}, value: text("v")}
	tooLarge := r
	tooLarge.value = text(make([]byte, 100))
	if got := marshalResults([]loaded{tooLarge, r}, 100); string(got) != goldenResults {
		t.Errorf("got the results %q", got)
	}
	if got := idOf("16384/0a1b2c"); got != 0xdeb21680a775c57 {
		t.Errorf("a tag has the ID %#x", got)
	}
}

func TestTruncatedMessagesAreRejected(t *testing.T) {
	for length := 1; length < len(goldenChange); length++ {
		if _, err := unmarshalChange([]byte(goldenChange[:length])); err == nil {
			t.Errorf("%d bytes of a change were accepted", length)
		}
	}
	for length := 2; length < len(goldenResults); length++ {
		if _, err := unmarshalResults([]byte(goldenResults[:length])); err == nil {
			t.Errorf("%d bytes of results were accepted", length)
		}
	}
}

func FuzzMessages(f *testing.F) {
	f.Add([]byte(goldenChange))
	f.Add([]byte(goldenResults))
	f.Fuzz(func(t *testing.T, message []byte) {
		if len(message) == 0 {
			return
		}
		if ch, err := unmarshalChange(message); err == nil {
			if again, err := unmarshalChange(ch.marshal()); err != nil || !reflect.DeepEqual(again, ch) {
				t.Errorf("%+v becomes %+v, %v", ch, again, err)
			}
		}
		results, _ := unmarshalResults(message)
		for _, r := range results {
			if len(r.tags) == 0 {
				t.Errorf("no write would invalidate %+v", r)
			}
		}
	})
}

package memo

import (
	"bytes"
	"math"
	"reflect"
	"testing"
	"time"
)

// Snapshots and members of other builds have values in this format.
const goldenValue = "\x00m1\x02\xe8\x07\x09\x01a\x03was\x01b\x00value"

func TestAValueHasAFixedFormat(t *testing.T) {
	h := head{flags: unkept, life: 1000, stamps: []stamp{{Key: "a", Value: "was"}, {Key: "b"}}}
	if got := h.encode([]byte("value")); string(got) != goldenValue {
		t.Errorf("encoded as %q", got)
	}
	if got, value, err := cutHead([]byte(goldenValue)); !reflect.DeepEqual(got, h) || string(value) != "value" || err != nil {
		t.Errorf("decoded as %+v, %q, %v", got, value, err)
	}
}

func TestOverdueIsRoundedUp(t *testing.T) {
	const day = 24 * time.Hour
	for d, want := range map[time.Duration]time.Duration{
		0: 0, 1: time.Second, time.Hour: time.Hour, day + 1: day + time.Minute, 100 * day: (inMinutes - 1) * time.Minute,
	} {
		h := head{shape: math.MaxUint32, overdue: d}
		if got, _, err := cutHead(h.encode(nil)); got.overdue != want || got.shape != h.shape || err != nil {
			t.Errorf("%v has come back as %+v, %v, want %v", d, got, err, want)
		}
	}
}

func FuzzAHeadIsRefusedOrKept(f *testing.F) {
	for n := range len(goldenValue) {
		f.Add([]byte(goldenValue[:n]))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		h, value, err := cutHead(b)
		if err != nil {
			return
		}
		if again, rest, err := cutHead(h.encode(value)); !reflect.DeepEqual(again, h) || !bytes.Equal(rest, value) || err != nil {
			t.Errorf("%+v has come back as %+v, %v", h, again, err)
		}
	})
}

func TestDecodedValuesAreBoundedAndKeptWhileUsed(t *testing.T) {
	d := decoded[int, int]{maxBytes: func() int64 { return 1000 }, now: func() time.Duration { return 0 }}
	d.put(-1, &entry[int]{bytes: 10})
	for key := range 1000 {
		d.put(key, &entry[int]{bytes: 10})
		d.put(key, &entry[int]{bytes: 20})
		var bytes int64
		for e := range d.all {
			bytes += e.bytes
		}
		if bytes > 1000 || bytes != d.bytes || d.get(-1) == nil {
			t.Fatalf("after key %d: %d bytes, counted as %d; the one in use: %v", key, bytes, d.bytes, d.get(-1))
		}
	}
}

func FuzzDecodedAgreesWithAMap(f *testing.F) {
	f.Add([]byte("a\x10b\xffa\x00c\x70d\x70e\x70b\x01f\x02g\x03h\x04i\x05j\x06k\x07"))
	f.Fuzz(func(t *testing.T, program []byte) {
		const maxBytes = 300
		d := decoded[int, int]{maxBytes: func() int64 { return maxBytes }, now: func() time.Duration { return 0 }}
		model := make(map[int]*entry[int])
		for ; len(program) >= 2; program = program[2:] {
			key, e := int(program[0]), &entry[int]{bytes: int64(program[1])}
			if e.bytes == 0 {
				e.flags = unkept
			}
			evictions := d.evictions
			d.put(key, e)
			model[key] = e
			if e.is(unkept) || e.bytes > maxBytes*3/4 {
				delete(model, key)
			}
			var bytes int64
			for other, want := range model {
				switch got := d.get(other); {
				case got == want:
					bytes += got.bytes
				case got == nil && other != key:
					evictions++
					delete(model, other)
				default:
					t.Fatalf("key %d has %p, want %p", other, got, want)
				}
			}
			if d.get(key) != model[key] || d.entries != len(model) || d.bytes != bytes || bytes > maxBytes || d.evictions != evictions {
				t.Fatalf("%d entries of %d bytes after %d evictions, want %d, %d and %d", d.entries, d.bytes, d.evictions, len(model), bytes, evictions)
			}
		}
	})
}

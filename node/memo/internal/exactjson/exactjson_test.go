package exactjson_test

import (
	"bytes"
	"encoding/json"
	"math/rand/v2"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node/memo/internal/exactjson"
	"github.com/p2pcache/p2pcache/node/memo/internal/introspect"
	"github.com/p2pcache/p2pcache/node/memo/internal/randomvalue"
)

func TestTheProofAndTheComparisonAgreeWithARoundTrip(t *testing.T) {
	var proven, compared, changed int
	for seed := range testenv.Size[uint64](2000, 100_000) {
		r := rand.New(rand.NewPCG(seed, 0))
		of := randomvalue.NewType(r, 3)
		codec := exactjson.NewDynamic(of.Type)
		for range 5 {
			v, decoded := reflect.New(of.Type).Elem(), reflect.New(of.Type).Elem()
			randomvalue.Fill(r, v)
			data, err := codec.Marshal(v)
			if err != nil {
				continue
			}
			err = codec.Unmarshal(data, decoded)
			before, after := randomvalue.Dump(v.Interface()), randomvalue.Dump(decoded.Interface())
			survives := err == nil && before == after
			isProven := codec.Survives(v)
			isEqual := err == nil && introspect.ExactDiff(v.Interface(), decoded.Interface()) == nil
			if (isProven && !survives) || isEqual != survives {
				t.Fatalf("seed %d: %s is proven: %v, and equal: %v (error: %v)\n%s became\n%s", seed, of.Source, isProven, isEqual, err, before, after)
			}
			switch {
			case isProven:
				proven++
			case survives:
				compared++
			default:
				changed++
			}
		}
	}
	if least := min(proven, compared, changed); least < 1000 {
		t.Errorf("%d values were proven, %d compared and %d changed, want many of each", proven, compared, changed)
	}
}

type meeting struct {
	Starts, Created time.Time
	Reminders       map[string]*time.Time
}

func newMeeting(t testing.TB) meeting {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	starts := time.Date(2027, time.March, 24, 9, 0, 0, 0, berlin)
	return meeting{starts, starts.UTC(), map[string]*time.Time{"b": new(starts.In(time.FixedZone("IST", 19800))), "a": &starts}}
}

// Snapshots and other members depend on these bytes.
func TestZonesFollowTheJSONAsWhiteSpace(t *testing.T) {
	m := newMeeting(t)
	data, err := exactjson.New[meeting]().Marshal(m)
	plain, _ := json.Marshal(m)
	notes, hasPrefix := bytes.CutPrefix(data, plain)
	if err != nil || !hasPrefix || !json.Valid(data) {
		t.Fatalf("got %q, %v", data, err)
	}
	var want strings.Builder
	for _, b := range []byte("\x02\x0dEurope/Berlin\x00\x00" + "\x00" + "\x02" + "\x03\x03IST\x01\xb0\xb5\x02") {
		for shift := 6; shift >= 0; shift -= 2 {
			want.WriteByte(" \t\n\r"[b>>shift&3])
		}
	}
	if string(notes) != want.String() {
		t.Errorf("the notes are %q, want %q", notes, &want)
	}
}

func TestTimesOfDatabaseDriversNeedNoRoundTrip(t *testing.T) {
	codec, now := exactjson.New[time.Time](), time.Now()
	for _, zone := range []*time.Location{time.UTC, time.Local, time.FixedZone("", 0), newMeeting(t).Starts.Location()} {
		if !codec.Survives(new(now.In(zone))) {
			t.Errorf("a time in %q is not proven to survive", zone)
		}
	}
}

func TestALocalTimeKeepsItsOffsetWhereLocalIsAnotherZone(t *testing.T) {
	codec := exactjson.New[time.Time]()
	data, _ := codec.Marshal(time.Now())
	const elsewhere = `"2027-03-01T00:00:00+01:23"`
	got, err := codec.Unmarshal(append([]byte(elsewhere), data[len(bytes.TrimSpace(data)):]...))
	if encoded, _ := got.MarshalJSON(); string(encoded) != elsewhere || err != nil {
		t.Errorf("got %v, %v", got, err)
	}
}

// plan decodes to an object that the whole program shares.
type plan struct{ Renewals map[string]time.Time }

var sharedPlan = plan{map[string]time.Time{"monthly": time.Unix(1_800_000_000, 0)}}

func (p *plan) UnmarshalJSON([]byte) error {
	*p = sharedPlan
	return nil
}

// A write to the map would end the process.
func TestUnmarshalDoesNotWriteToASharedObject(t *testing.T) {
	codec := exactjson.New[plan]()
	data, _ := codec.Marshal(sharedPlan)
	var all sync.WaitGroup
	for range 4 {
		all.Go(func() {
			for range 1000 {
				if _, err := codec.Unmarshal(data); err != nil {
					t.Error(err)
				}
			}
		})
	}
	all.Wait()
}

type looped struct {
	At          time.Time
	Left, Right *looped
}

func (looped) MarshalJSON() ([]byte, error) { return []byte("{}"), nil }

func TestCycleBehindCustomEncodingEndsWalk(t *testing.T) {
	l := &looped{At: time.Now()}
	l.Left, l.Right = l, l
	codec := exactjson.New[*looped]()
	if data, err := codec.Marshal(l); string(data) != "{}" || err != nil || codec.Survives(&l) {
		t.Errorf("got %q, %v", data, err)
	}
}

func FuzzNotesChangeNoInstant(f *testing.F) {
	codec, m := exactjson.New[meeting](), newMeeting(f)
	data, _ := codec.Marshal(m)
	plain := bytes.TrimSpace(data)
	f.Add(data[len(plain):])
	f.Add([]byte("\n"))
	f.Fuzz(func(t *testing.T, notes []byte) {
		data := bytes.Clone(plain)
		for _, b := range notes {
			data = append(data, " \t\n\r"[b%4])
		}
		if got, err := codec.Unmarshal(data); err == nil && !got.Starts.Equal(m.Starts) {
			t.Errorf("it starts at %v, want %v", got.Starts, m.Starts)
		}
	})
}

type row struct {
	ID          int64
	Name, Text  string
	Price       float64
	Tags        []string
	Created     time.Time
	Description *string
}

// BenchmarkCheck prints what the check of a loaded value costs, beside its encoding. A value needs
// the round trip only if the proof fails, as for a type with an encoding of its own.
func BenchmarkCheck(b *testing.B) {
	one := row{17, "Darjeeling", strings.Repeat("first flush ", 10), 6.3, []string{"tea", "black"}, time.Now(), new("loose")}
	list := make([]row, 500)
	for i := range list {
		list[i] = one
	}
	b.Run("row", func(b *testing.B) { benchmarkCheck(b, one) })
	b.Run("list", func(b *testing.B) { benchmarkCheck(b, list) })
}

func benchmarkCheck[V any](b *testing.B, v V) {
	codec := exactjson.New[V]()
	data, _ := codec.Marshal(v)
	for _, step := range []struct {
		name string
		run  func() (ok bool)
	}{
		{"json.Marshal", func() bool { _, err := json.Marshal(v); return err == nil }},
		{"Marshal", func() bool { _, err := codec.Marshal(v); return err == nil }},
		{"proof", func() bool { return codec.Survives(&v) }},
		{"round-trip", func() bool {
			decoded, err := codec.Unmarshal(data)
			return err == nil && introspect.ExactDiff(v, decoded) == nil
		}},
	} {
		b.Run(step.name, func(b *testing.B) {
			for b.Loop() {
				if !step.run() {
					b.Fatal("the value does not survive")
				}
			}
		})
	}
}

package exactjson

import (
	"bytes"
	"fmt"
	"reflect"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
)

// A value with a time outside of UTC is followed by notes, which have a varint for each of its
// times: the number of its zone. The first use of a number above inLocal is followed by the zone's
// name with its length, by 1 if it is fixed or else 0, and by its offset in zigzag encoding.
//
// Each byte of the notes is written as four characters of white space, which JSON allows after a
// value. So the encoding is still JSON. Snapshots and other members depend on this format.
const (
	asDecoded = iota // UTC, or a zone that cannot be restored
	inLocal

	spaces        = " \t\n\r" // for two bits each, the highest first
	spacesPerByte = 4
)

// zone identifies a time.Location on any machine.
type zone struct {
	name    string
	isFixed bool // else it is in the IANA database
	offset  int  // of a fixed zone, in seconds
}

// zoneDatabase remembers the results of time.LoadLocation, which reads a file. The zero value is
// ready to use.
type zoneDatabase struct {
	byName sync.Map // of *time.Location
}

func (db *zoneDatabase) locationOf(z zone) (*time.Location, error) {
	if z.isFixed {
		return time.FixedZone(z.name, z.offset), nil
	}
	if known, ok := db.byName.Load(z.name); ok {
		return known.(*time.Location), nil
	}
	loaded, err := time.LoadLocation(z.name)
	if err != nil {
		return nil, fmt.Errorf("cannot restore a time zone: %w", err)
	}
	db.byName.Store(z.name, loaded)
	return loaded, nil
}

// zoneOf returns the zone of a time that is neither in UTC nor local, and whether locationOf
// restores it.
func (db *zoneDatabase) zoneOf(t time.Time) (_ zone, ok bool) {
	z, period := zone{name: t.Location().String()}, periodOf(t)
	if period == (zonePeriod{abbreviation: z.name, offset: period.offset}) {
		return zone{name: z.name, isFixed: true, offset: period.offset}, true
	}
	known, err := db.locationOf(z)
	return z, err == nil && known.String() == z.name && periodOf(t.In(known)) == period
}

// zonePeriod is a span in which a zone keeps its offset. A fixed zone has no bounds.
type zonePeriod struct {
	abbreviation string
	offset       int
	start, end   time.Time
}

func periodOf(t time.Time) (p zonePeriod) {
	p.abbreviation, p.offset = t.Zone()
	start, end := t.ZoneBounds()
	p.start, p.end = start.UTC(), end.UTC()
	return p
}

// restores reports whether a time survives with its zone. JSON has no seconds in an offset.
func (db *zoneDatabase) restores(t time.Time) bool {
	if _, offset := t.Zone(); offset%60 != 0 {
		return false
	}
	if t.Location() == time.UTC || t.Location() == time.Local {
		return true
	}
	_, ok := db.zoneOf(t)
	return ok
}

// describe returns the notes for a value, or nothing if it needs none.
func (db *zoneDatabase) describe(v reflect.Value, p *timePlan) []byte {
	w := noteWriter{db: db}
	walk := timeWalk{visit: w.add}
	if !walk.walk(v, p, 0) || !w.isNeeded {
		return nil
	}
	return w.notes
}

type noteWriter struct {
	db       *zoneDatabase
	notes    []byte
	numbers  map[zone]uint64
	isNeeded bool
}

func (w *noteWriter) add(t time.Time) *time.Location {
	switch t.Location() {
	case time.UTC:
		w.notes = append(w.notes, asDecoded)
	case time.Local:
		w.notes = append(w.notes, inLocal)
		w.isNeeded = true
	default:
		w.addOther(t)
		w.isNeeded = true
	}
	return nil
}

func (w *noteWriter) addOther(t time.Time) {
	z, ok := w.db.zoneOf(t)
	number, isKnown := w.numbers[z]
	switch {
	case !ok:
		w.notes = append(w.notes, asDecoded)
		return
	case isKnown:
		w.notes = protowire.AppendVarint(w.notes, number)
		return
	case w.numbers == nil:
		w.numbers = make(map[zone]uint64)
	}
	number = uint64(inLocal + 1 + len(w.numbers))
	w.numbers[z] = number
	w.notes = protowire.AppendVarint(w.notes, number)
	w.notes = protowire.AppendString(w.notes, z.name)
	w.notes = protowire.AppendVarint(w.notes, protowire.EncodeBool(z.isFixed))
	w.notes = protowire.AppendVarint(w.notes, protowire.EncodeZigZag(int64(z.offset)))
}

// restore moves the times of a decoded value to their zones. It stops at notes that are malformed:
// another codec may end its JSON with white space too.
func (db *zoneDatabase) restore(v reflect.Value, p *timePlan, notes []byte) error {
	if len(notes) == 0 {
		return nil
	}
	r := noteReader{db: db, notes: notes}
	walk := timeWalk{visit: r.zoneFor}
	walk.walk(v, p, 0)
	return r.err
}

type noteReader struct {
	db        *zoneDatabase
	notes     []byte           // the rest
	locations []*time.Location // for the numbers above inLocal
	err       error
}

// zoneFor returns the zone of the next time. It returns nil if that has another offset here, as
// time.Local may, because the time would then show another hour or date than its loader has seen.
func (r *noteReader) zoneFor(t time.Time) *time.Location {
	zone := r.nextZone()
	if zone == nil {
		return nil
	}
	_, loaded := t.Zone()
	if _, here := t.In(zone).Zone(); here != loaded {
		return nil
	}
	return zone
}

func (r *noteReader) nextZone() *time.Location {
	number, ok := r.next()
	switch {
	case !ok || number == asDecoded:
		return nil
	case number == inLocal:
		return time.Local
	}
	index := number - inLocal - 1
	if index == uint64(len(r.locations)) {
		r.readZone()
	}
	if index >= uint64(len(r.locations)) {
		r.notes = nil
		return nil
	}
	return r.locations[index]
}

func (r *noteReader) readZone() {
	name, n := protowire.ConsumeString(r.notes)
	if n < 0 {
		return
	}
	r.notes = r.notes[n:]
	isFixed, _ := r.next()
	offset, ok := r.next()
	if !ok {
		return
	}
	location, err := r.db.locationOf(zone{name, protowire.DecodeBool(isFixed), int(protowire.DecodeZigZag(offset))})
	if err != nil {
		r.err = err
		return
	}
	r.locations = append(r.locations, location)
}

func (r *noteReader) next() (_ uint64, ok bool) {
	number, n := protowire.ConsumeVarint(r.notes)
	if n < 0 {
		r.notes = nil
		return 0, false
	}
	r.notes = r.notes[n:]
	return number, true
}

func appendAsSpace(data, notes []byte) []byte {
	for _, b := range notes {
		data = append(data, spaces[b>>6], spaces[b>>4&3], spaces[b>>2&3], spaces[b&3])
	}
	return data
}

// trailingSpace is the inverse of appendAsSpace.
func trailingSpace(data []byte) []byte {
	space := data[len(bytes.TrimRight(data, spaces)):]
	if len(space)%spacesPerByte != 0 {
		return nil
	}
	notes := make([]byte, len(space)/spacesPerByte)
	for i, c := range space {
		b := &notes[i/spacesPerByte]
		*b = *b<<2 | byte(strings.IndexByte(spaces, c))
	}
	return notes
}

package local

import (
	"bytes"
	"encoding/binary"
	"errors"
)

// A message begins with one of these bytes. Numbers are varints. Strings and tag lists are prefixed
// with their length in bytes. A tag is 8 bytes, little endian. Members depend on this format. An
// instance that cannot parse a change, or gets an unknown type, polls instead.
const (
	changeMessage  = 1 // epoch, from, to (as text), flags, tags
	resultsMessage = 2 // for each result: epoch, purge, clock, key, tags, value
	tableMessage   = 3 // no payload: see Cache.WarnOfTable
	ddlMessage     = 4 // no payload: see Cache.WarnOfDDL
)

// The flags of a change.
const (
	flagDDL = 1 << iota
	flagTagged
)

const tagBytes = 8

var errMessage = errors.New("invalid message from another instance of the SQL cache")

func appendText[T string | []byte](b []byte, text T) []byte {
	return append(binary.AppendUvarint(b, uint64(len(text))), text...)
}

func appendTags(b []byte, tags []tagID) []byte {
	b = binary.AppendUvarint(b, uint64(tagBytes*len(tags)))
	for _, id := range tags {
		b = binary.LittleEndian.AppendUint64(b, uint64(id))
	}
	return b
}

func (ch change) marshal() []byte {
	var flags uint64
	if ch.hasDDL {
		flags |= flagDDL
	}
	if ch.isTagged {
		flags |= flagTagged
	}
	b := appendText([]byte{changeMessage}, ch.epoch)
	b = binary.AppendUvarint(b, ch.from)
	b = appendText(b, ch.to.String())
	b = binary.AppendUvarint(b, flags)
	return appendTags(b, ch.tags)
}

func unmarshalChange(message []byte) (ch change, _ error) {
	r := reader{rest: message[1:]}
	ch.epoch = string(r.text())
	ch.from = r.number()
	err := ch.to.UnmarshalText(r.text())
	flags := r.number()
	ch.hasDDL, ch.isTagged = flags&flagDDL != 0, flags&flagTagged != 0
	ch.tags = r.tags()
	isWhole := message[0] == changeMessage && !r.hasFailed && len(r.rest) == 0
	if err != nil || !isWhole || ch.epoch == "" || ch.from > ch.to.Clock() {
		return change{}, errMessage
	}
	return ch, nil
}

// marshalResults returns a message with the results that fit in maxBytes, or nil if none fits.
func marshalResults(results []loaded, maxBytes int) []byte {
	b := []byte{resultsMessage}
	for _, r := range results {
		encoded, err := r.value.Marshal()
		if err != nil {
			continue
		}
		longer := appendText(b, r.mark.epoch)
		longer = appendText(longer, r.mark.purge)
		longer = binary.AppendUvarint(longer, r.mark.clock)
		longer = appendText(longer, r.key)
		longer = appendTags(longer, r.tags)
		longer = appendText(longer, encoded)
		if len(longer) <= maxBytes {
			b = longer
		}
	}
	if len(b) == 1 {
		return nil
	}
	return b
}

// unmarshalResults leaves the values encoded, because an instance uses only some of them.
func unmarshalResults(message []byte) (results []loaded, _ error) {
	for r := (reader{rest: message[1:]}); len(r.rest) > 0; {
		var next loaded
		next.mark.epoch = string(r.text())
		next.mark.purge = string(r.text())
		next.mark.clock = r.number()
		next.key = string(r.text())
		next.tags = r.tags()
		next.encoded = bytes.Clone(r.text())
		if r.hasFailed || next.mark.epoch == "" || len(next.tags) == 0 { // no write would invalidate it
			return nil, errMessage
		}
		results = append(results, next)
	}
	return results, nil
}

// reader decodes the fields of a message. After a failure, its methods return empty values.
type reader struct {
	rest      []byte
	hasFailed bool
}

func (r *reader) fail() { r.rest, r.hasFailed = nil, true }

func (r *reader) number() uint64 {
	n, length := binary.Uvarint(r.rest)
	if length <= 0 {
		r.fail()
		return 0
	}
	r.rest = r.rest[length:]
	return n
}

func (r *reader) text() []byte {
	length := r.number()
	if length > uint64(len(r.rest)) {
		r.fail()
		return nil
	}
	text := r.rest[:length]
	r.rest = r.rest[length:]
	return text
}

func (r *reader) tags() []tagID {
	text := r.text()
	if len(text)%tagBytes != 0 {
		r.fail()
		return nil
	}
	tags := make([]tagID, len(text)/tagBytes)
	for i := range tags {
		tags[i] = tagID(binary.LittleEndian.Uint64(text[tagBytes*i:]))
	}
	return tags
}

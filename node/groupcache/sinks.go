package groupcache

import (
	"bytes"
	"errors"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/protoadapt"
)

// A Sink receives a value. A [Getter] calls one of its methods to deliver the loaded value, and a
// caller of [Group.Get] passes a Sink to receive the result.
type Sink interface {
	// SetString sets the value to s.
	SetString(s string) error

	// SetBytes sets the value to a copy of v.
	SetBytes(v []byte) error

	// SetProto sets the value to the encoded message m.
	SetProto(m protoadapt.MessageV1) error

	// setView sets the value to v, whose bytes are shared.
	setView(v ByteView) error
}

// sink is a Sink that passes the value on to a function.
type sink func(ByteView) error

// SetString implements Sink.
func (s sink) SetString(v string) error { return s(ByteView{[]byte(v)}) }

// SetBytes implements Sink.
func (s sink) SetBytes(v []byte) error { return s(ByteView{bytes.Clone(v)}) }

// SetProto implements Sink.
func (s sink) SetProto(m protoadapt.MessageV1) error {
	if m == nil {
		return errors.New("groupcache: proto message must not be nil")
	}
	b, err := proto.Marshal(protoadapt.MessageV2Of(m))
	if err != nil {
		return err
	}
	return s(ByteView{b})
}

func (s sink) setView(v ByteView) error { return s(v) }

// StringSink returns a [Sink] that stores the value in *sp.
func StringSink(sp *string) Sink {
	return sink(func(v ByteView) error {
		*sp = v.String()
		return nil
	})
}

// ByteViewSink returns a [Sink] that stores the value in *dst without copying it. It panics if dst
// is nil.
func ByteViewSink(dst *ByteView) Sink {
	if dst == nil {
		panic("groupcache: ByteViewSink called with a nil *ByteView")
	}
	return sink(func(v ByteView) error {
		*dst = v
		return nil
	})
}

// ProtoSink returns a [Sink] that decodes the value into the protobuf message m.
func ProtoSink(m protoadapt.MessageV1) Sink {
	return sink(func(v ByteView) error { return proto.Unmarshal(v.b, protoadapt.MessageV2Of(m)) })
}

// AllocatingByteSliceSink returns a [Sink] that stores a newly allocated copy of the value in *dst.
// The caller owns the copy.
func AllocatingByteSliceSink(dst *[]byte) Sink {
	return sink(func(v ByteView) error {
		if dst == nil {
			return errNoSlice
		}
		*dst = v.ByteSlice()
		return nil
	})
}

// TruncatingByteSliceSink returns a [Sink] that copies up to len(*dst) bytes into *dst, and drops
// the rest. If the value is shorter, *dst is shortened to its length.
func TruncatingByteSliceSink(dst *[]byte) Sink {
	return sink(func(v ByteView) error {
		if dst == nil {
			return errNoSlice
		}
		*dst = (*dst)[:v.Copy(*dst)]
		return nil
	})
}

var errNoSlice = errors.New("groupcache: the Sink's *[]byte is nil")

package wire

import (
	"math"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/p2pcache/p2pcache/internal/protofield"
	"github.com/p2pcache/p2pcache/transport/internal/pb"
)

// The fields of groupcache's message GetResponse.
const (
	groupcacheValue  = 1<<3 | protofield.Delimited
	groupcacheQPS    = 2<<3 | protofield.Fixed64
	groupcacheExpire = 3<<3 | protofield.Varint
)

// MarshalGet returns the reply as groupcache's message. The message has the time at which the value
// expires.
func MarshalGet(resp Response, now time.Time) []byte {
	m := &pb.GetResponse{Value: resp.Value, MinuteQps: resp.MinuteQPS}
	if resp.TTL > 0 {
		// The nanoseconds of an int64 end in 2262, but a life may be longer.
		m.Expire = now.UnixNano() + min(int64(resp.TTL), math.MaxInt64-now.UnixNano())
	}
	b, err := proto.Marshal(m)
	if err != nil {
		panic(err) // marshaling bytes and numbers never fails
	}
	return b
}

// ParseGroupcache parses a message GetResponse. The Response's value is part of b.
func ParseGroupcache(b []byte, now time.Time) (Response, error) {
	resp := Response{Value: []byte{}}
	for len(b) > 0 {
		var f protofield.Field
		rest, ok := f.Cut(b)
		if !ok {
			return Response{}, protofield.ErrMalformed
		}
		switch f.Tag {
		case groupcacheValue:
			resp.Value = f.Bytes
		case groupcacheQPS:
			resp.MinuteQPS = Plausible(math.Float64frombits(f.Number))
		case groupcacheExpire:
			resp.TTL = lifeUntil(int64(f.Number), now)
		}
		b = rest
	}
	return resp, nil
}

// lifeUntil returns how long a value lives that expires at a Unix time in nanoseconds. If it has
// expired already, that is a millisecond, because 0 means no expiry. For 0 it returns 0.
func lifeUntil(expire int64, now time.Time) time.Duration {
	if expire <= 0 {
		return 0
	}
	return max(time.Millisecond, time.Unix(0, expire).Sub(now))
}

package wire

import (
	"math"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/p2pcache/p2pcache/transport/internal/pb"
)

// MarshalGet returns the reply as groupcache's message. The message has the time at which the value
// expires.
func MarshalGet(resp Response, now time.Time) []byte {
	m := &pb.GetResponse{Value: resp.Value}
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

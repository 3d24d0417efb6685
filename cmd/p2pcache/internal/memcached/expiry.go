package memcached

import (
	"math"
	"strconv"
	"time"

	"github.com/p2pcache/p2pcache/internal/setting"
)

// expiry is when a value expires.
type expiry struct {
	ttl  time.Duration // if zero, the group's
	past bool          // the value has expired already
}

// longestRelative is the longest expiry time in seconds that counts from now. Longer ones are Unix
// times.
const longestRelative = 60 * 60 * 24 * 30

func parseExpiry(text []byte) (e expiry, ok bool) {
	seconds, err := strconv.ParseInt(string(text), 10, 64)
	return expiryOf(seconds), err == nil
}

func expiryOf(seconds int64) (e expiry) {
	if seconds > math.MaxUint32-longestRelative && seconds <= math.MaxUint32 {
		seconds -= 1 << 32 // libmemcached sends negative numbers as unsigned ones
	}
	if seconds > longestRelative {
		now := time.Now()
		e.ttl = time.Unix(min(seconds, now.Add(setting.Longest).Unix()), 0).Sub(now)
	} else {
		e.ttl = time.Duration(max(seconds, -1)) * time.Second
	}
	e.past = seconds < 0 || seconds != 0 && e.ttl <= 0
	return e
}

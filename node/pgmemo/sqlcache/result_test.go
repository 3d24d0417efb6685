package sqlcache_test

import (
	"bytes"
	"math"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node/pgmemo/sqlcache"
)

// FuzzResults checks that whatever another member sends is refused, or is decoded without a loss.
func FuzzResults(f *testing.F) {
	at := time.Date(-44, 3, 15, 12, 0, 0, 1000, time.FixedZone("", 3600))
	encoded, err := sqlcache.Encode(nil, true, int64(-1), math.NaN(), "text", []byte{}, []byte(nil), at, at.UTC())
	if again, recodeErr := sqlcache.Recode(encoded); err != nil || recodeErr != nil || !bytes.Equal(again, encoded) {
		f.Fatalf("%q has become %q: %v, %v", encoded, again, err, recodeErr)
	}
	f.Add(encoded)
	f.Fuzz(func(t *testing.T, b []byte) {
		once, err := sqlcache.Recode(b)
		if err != nil {
			return
		}
		if twice, err := sqlcache.Recode(once); err != nil || !bytes.Equal(once, twice) {
			t.Errorf("%q has become %q, %v", once, twice, err)
		}
	})
}

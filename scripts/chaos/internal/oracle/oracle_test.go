package oracle_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/oracle"
)

func TestReadMayReturnValueValidAtItsStart(t *testing.T) {
	o := oracle.New(3, 100, oracle.NoTTL)
	first := o.Value(1, o.Newest(1))
	early := o.BeginRead(1)
	version := o.Write(1)
	second := o.Value(1, version)
	unconfirmed := o.BeginRead(1)
	o.Confirm(1, version)
	confirmed := o.BeginRead(1)
	for _, c := range []struct {
		name  string
		read  oracle.Read
		value []byte
		ok    bool
	}{
		{"old, read before the write", early, first, true},
		{"new, read before the write", early, second, true},
		{"old, read before the write was confirmed", unconfirmed, first, true},
		{"old, read after the write was confirmed", confirmed, first, false},
		{"new, read after the write was confirmed", confirmed, second, true},
		{"newer than the newest", confirmed, o.Value(1, version+1), false},
		{"another key's", confirmed, o.Value(2, 1), false},
		{"truncated", confirmed, second[:len(second)-1], false},
		{"damaged", confirmed, append([]byte{second[0] ^ 1}, second[1:]...), false},
		{"empty", confirmed, nil, false},
	} {
		if err := c.read.Check(c.value); (err == nil) != c.ok {
			t.Errorf("%s: %v, want ok %v", c.name, err, c.ok)
		}
	}
}

func TestAReplacedValueMayBeReturnedUntilItsTTLHasPassed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := oracle.New(1, 50, 10*time.Second)
		first := o.Value(0, 1)
		o.Write(0)
		time.Sleep(10 * time.Second)
		late := o.BeginRead(0)
		if err := late.Check(first); err != nil {
			t.Errorf("at the end of its TTL: %v", err)
		}
		time.Sleep(time.Nanosecond)
		if err := o.BeginRead(0).Check(first); err == nil {
			t.Error("an expired value was accepted")
		}
		if err := late.Check(first); err != nil {
			t.Errorf("read before the TTL had passed: %v", err)
		}
	})
}

func TestKeysAreFoundByName(t *testing.T) {
	o := oracle.New(11, 10, oracle.NoTTL)
	if i, ok := o.Index(oracle.Key(10)); !ok || i != 10 {
		t.Errorf("k10 is %d, %v", i, ok)
	}
	for _, name := range []string{"", "k", "k11", "k-1", "k01", "x1", "k1 "} {
		if i, ok := o.Index(name); ok {
			t.Errorf("%q is key %d, want none", name, i)
		}
	}
}

func FuzzOnlyValuesOfTheOracleAreAccepted(f *testing.F) {
	f.Add([]byte("k1 1 abc"), 1)
	f.Add([]byte("k1 18446744073709551616 "), 1)
	o := oracle.New(3, 20, oracle.NoTTL)
	f.Add(o.Value(2, 7), 2)
	f.Fuzz(func(t *testing.T, value []byte, i int) {
		version, err := o.Version(i, value)
		if err == nil && string(o.Value(i, version)) != string(value) {
			t.Errorf("%q was accepted as version %d of key %d", value, version, i)
		}
	})
}

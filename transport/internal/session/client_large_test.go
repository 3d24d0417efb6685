package session_test

import (
	"testing"

	"github.com/p2pcache/p2pcache/transport/internal/session"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

func TestEndedSessionOpensNoLargeConnections(t *testing.T) {
	for _, op := range []wire.Op{wire.Set, wire.Order} {
		if attempts := session.AttemptsAfterEnd(op); attempts > 0 {
			t.Errorf("%v: %d attempts", op, attempts)
		}
	}
}

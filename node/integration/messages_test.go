package integration_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/transport"
)

func TestAMessageReachesItsAddressOrFails(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		receiver := nodes[1].Self().Name
		lengths := make(chan int, 1)
		stop := hook.Of(nodes[1]).HandleMessages("inbox", func(message []byte) error {
			if string(message) == "invalid" {
				return errors.New("not understood")
			}
			lengths <- len(message)
			return nil
		})
		wantError := func(from *node.Node, member, address, message, want string) {
			t.Helper()
			err := hook.Of(from).SendMessage(t.Context(), member, address, []byte(message))
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		}
		for _, from := range nodes {
			for _, length := range []int{0, 10, 1 << 20} {
				if err := hook.Of(from).SendMessage(t.Context(), receiver, "inbox", make([]byte, length)); err != nil {
					t.Fatal(err)
				}
				if got := <-lengths; got != length {
					t.Errorf("got %d bytes of %d", got, length)
				}
			}
			wantError(from, receiver, "inbox", "invalid", "not understood")
			wantError(from, receiver, "inbox", strings.Repeat("x", 1<<20+1), node.ErrTooLarge.Error())
			wantError(from, receiver, "other", "", "nothing there receives")
			wantError(from, "stranger", "inbox", "", "not in this member's cluster")
		}
		stop()
		wantError(nodes[0], receiver, "inbox", "", "nothing there receives")
	})
}

func TestAClientCannotSendAMessage(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		received := 0
		hook.Of(nodes[1]).HandleMessages("inbox", func([]byte) error {
			received++
			return nil
		})
		peer := peersOf(nodes[0]).View().Find(nodes[1].Self().Name)
		for _, isMember := range []bool{true, false} {
			request := transport.Request{Op: transport.Order, Group: "\x00mail", Key: "inbox", Peer: isMember, Change: &transport.Change{Op: 21}}
			resp, err := peer.Send(t.Context(), request)
			if isAccepted := err == nil && resp.Code == transport.OK; isAccepted != isMember || received != 1 {
				t.Errorf("from a member %t: got %+v, %v, and %d messages", isMember, resp, err, received)
			}
		}
	})
}

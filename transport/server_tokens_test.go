package transport_test

import (
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/transport"
)

func TestARemovedTokenIsRefusedOnOpenConnectionsToo(t *testing.T) {
	for _, plain := range []bool{false, true} {
		s := transport.NewServer(transport.ServerConfig{
			Handler: answer(tom), Token: "old", AcceptTokens: []string{"new"}, RequireAuth: true,
		})
		l := listen(t)
		s.Start(l)
		t.Cleanup(func() { s.Close() })
		old := connect(t, transport.ClientConfig{Addr: l.Addr().String(), Token: "old", Plain: plain})
		fresh := connect(t, transport.ClientConfig{Addr: l.Addr().String(), Token: "new", Plain: plain})
		get := transport.Request{Group: "g"}
		for _, c := range []*transport.Client{old, fresh} {
			if resp := must(t, c, get); resp.Code != transport.OK {
				t.Fatalf("plain %v: %v %q while both tokens are valid", plain, resp.Code, resp.Text)
			}
		}
		s.SetTokens("new")
		// A session ends once its client has read that it must go away.
		deadline := time.Now().Add(time.Minute)
		for must(t, old, get).Code != transport.Unauthorized {
			if time.Now().After(deadline) {
				t.Fatalf("plain %v: the removed token is still served", plain)
			}
		}
		if resp := must(t, fresh, get); resp.Code != transport.OK {
			t.Errorf("plain %v: %v %q with the new token", plain, resp.Code, resp.Text)
		}
	}
}

package groupcache

import (
	"context"
	"fmt"
	"io"
	"net/http"

	"google.golang.org/protobuf/proto"

	message "github.com/p2pcache/p2pcache/node/groupcache/groupcachepb"
	"github.com/p2pcache/p2pcache/transport"
)

// httpPeer asks a peer in groupcache's protocol.
type httpPeer struct {
	url       string // with the base path
	token     string // for clients of the peer; if empty, none is sent
	transport func(context.Context) http.RoundTripper
}

// Get implements ProtoGetter.
func (p *httpPeer) Get(ctx context.Context, in *message.GetRequest, out *message.GetResponse) error {
	path := transport.AppendEscaped(nil, in.GetGroup())
	path = transport.AppendEscaped(append(path, '/'), in.GetKey())
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, p.url+string(path), nil)
	if err != nil {
		return err
	}
	if p.token != "" {
		request.Header.Set("Authorization", "Bearer "+p.token)
	}
	sender := http.DefaultTransport
	if p.transport != nil {
		sender = p.transport(ctx)
	}
	reply, err := sender.RoundTrip(request)
	if err != nil {
		return err
	}
	defer reply.Body.Close()
	if reply.StatusCode != http.StatusOK {
		return fmt.Errorf("groupcache: server returned %s", reply.Status)
	}
	body, err := io.ReadAll(reply.Body)
	if err != nil {
		return fmt.Errorf("groupcache: failed to read the response: %w", err)
	}
	return proto.Unmarshal(body, out)
}

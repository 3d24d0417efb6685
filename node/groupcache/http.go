package groupcache

import (
	"context"
	"fmt"
	"io"
	"net/http"

	"google.golang.org/protobuf/proto"

	"github.com/p2pcache/p2pcache/internal/hook"
	message "github.com/p2pcache/p2pcache/node/groupcache/groupcachepb"
	"github.com/p2pcache/p2pcache/transport"
)

// httpPeer asks a peer in groupcache's protocol.
type httpPeer struct {
	url       string // with the base path
	token     string // for clients of the peer; if empty, none is sent
	transport func(context.Context) http.RoundTripper

	// asksForProtobuf is for a pool with a secret, whose nodes would otherwise reply with raw
	// bytes.
	asksForProtobuf bool
}

// Get implements ProtoGetter.
func (p *httpPeer) Get(ctx context.Context, in *message.GetRequest, out *message.GetResponse) error {
	path := transport.AppendEscaped(nil, in.GetGroup())
	path = transport.AppendEscaped(append(path, '/'), in.GetKey())
	reply, err := p.request(ctx, string(path))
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

// request sends a GET for a path below the base path.
func (p *httpPeer) request(ctx context.Context, path string) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, p.url+path, nil)
	if err != nil {
		return nil, err
	}
	request.Header.Set(plusHeader, "1")
	if p.token != "" {
		request.Header.Set("Authorization", "Bearer "+p.token)
	}
	if p.asksForProtobuf {
		request.Header.Set("Accept", "application/x-protobuf")
	}
	return p.transport(ctx).RoundTrip(request)
}

// newHTTPPeer returns a client for a peer. If transport is nil, the pool chooses one.
func (p *HTTPPool) newHTTPPeer(url string, transport func(context.Context) http.RoundTripper) *httpPeer {
	if transport == nil {
		transport = p.defaultTransport
	}
	return &httpPeer{url: url + p.opts.BasePath, token: p.opts.Node.ClientToken, transport: transport, asksForProtobuf: p.hasSecret()}
}

func (p *HTTPPool) defaultTransport(context.Context) http.RoundTripper {
	if p.nodeAsks.Load() && (p.hasTLS() || p.hasSecret()) { // only the node can encrypt
		return hook.Of(p.node)
	}
	return http.DefaultTransport
}

package bench

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"

	"github.com/p2pcache/p2pcache/transport"
)

// frames is the limit for p2pcache: its protocol without a cache on either side. The server answers
// with as many bytes as the key asks for.
const frames = "frames"

// blank is a transport.Handler whose values are parts of one that is never written to.
type blank []byte

func (h blank) MaxValueBytes(string) (int, bool) { return maxLength, true }

func (h blank) Serve(_ context.Context, r transport.Request) transport.Response {
	return transport.Response{Code: transport.BadRequest, Text: fmt.Sprintf("no Get of a length: %v", r.Key)}
}

func (h blank) ServeCached(r transport.Request) (transport.Response, bool) {
	length, err := lengthOf(r.Key)
	return transport.Response{Value: h[:length], Hit: true}, err == nil
}

func (h blank) ServeManyCached(r transport.Request, items []transport.Response, missing []int) []int {
	for i, key := range r.Keys {
		var held bool
		if items[i], held = h.ServeCached(transport.Request{Key: key}); !held {
			missing = append(missing, i)
		}
	}
	return missing
}

// serveFrames serves until standard input ends. It writes its address first.
func serveFrames() error {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	const lead = 512 // in its page, the values begin where those of a cache do
	s := transport.NewServer(transport.ServerConfig{Handler: blank(make([]byte, lead+maxLength)[lead:])})
	defer s.Close()
	s.Start(l)
	fmt.Println(l.Addr())
	_, err = io.Copy(io.Discard, os.Stdin)
	return err
}

func startFrames() ([]system, error) {
	server, err := startSelf(frames, "")
	if err != nil {
		return nil, err
	}
	c := transport.NewClient(transport.ClientConfig{Addr: server.address})
	do := func(ctx context.Context, r transport.Request) (transport.Response, error) {
		r.Group, r.Peer = remoteGroup, true
		resp, err := c.Do(ctx, r)
		if err == nil && resp.Code != transport.OK {
			err = fmt.Errorf("%v: %s", resp.Code, resp.Text)
		}
		return resp, err
	}
	return []system{{
		name: frames, pid: server.pid,
		get: func(ctx context.Context, key string) (int, error) {
			resp, err := do(ctx, transport.Request{Op: transport.Get, Key: key})
			return len(resp.Value), err
		},
		getMany: func(ctx context.Context, keys []string) (sum int, err error) {
			resp, err := do(ctx, transport.Request{Op: transport.GetMany, Keys: keys})
			for _, item := range resp.Items {
				sum += len(item.Value)
			}
			return sum, err
		},
	}}, nil
}

package node

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/machine"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/secrets"
	"github.com/p2pcache/p2pcache/transport"
)

// ClientConfig says which member a Client asks, and how. Server is required.
type ClientConfig struct {
	// Server is the host:port of any member, or its URL.
	Server string

	// Secret is the cluster's secret. If empty, requests are not signed. Members with a secret
	// accept those only from their own machine.
	Secret []byte

	// AcceptSecrets are further secrets with which members may sign their replies, while the
	// cluster changes its secret. If empty, there are none.
	AcceptSecrets [][]byte

	// TLS is used to connect. If nil, plain HTTP, unless Server is an https URL or TLSFiles is set.
	TLS *tls.Config

	// TLSFiles has a certificate, for a client that members know by that. If zero, see TLS.
	TLSFiles TLSFiles

	// Token is the Config.ClientToken of the members. Line breaks at its end, as in a file, are
	// ignored. If empty, none is sent.
	Token string

	// BasePath is the Config.BasePath of the members. If empty, it is /_gocache/, where members
	// answer in any case unless they are mounted under another path.
	BasePath string

	machine machine.Machine
}

// Client accesses a cluster from outside, through one of its members. It sends each write once. If
// there is no reply, the write may have been made. It is safe for concurrent use.
type Client struct{ transport *transport.Client }

// NewClient returns a Client. It connects when it is first used. Close it when it is no longer
// needed.
func NewClient(cfg ClientConfig) (*Client, error) {
	addr, tlsConfig, err := serverAddress(cfg)
	if err != nil {
		return nil, fmt.Errorf("node: client: %w", err)
	}
	if err := checkBasePath(cfg.BasePath); err != nil {
		return nil, fmt.Errorf("node: client: BasePath: %w", err)
	}
	keys, err := secrets.NewKeyring(cfg.Secret, cfg.AcceptSecrets)
	if err != nil {
		return nil, fmt.Errorf("node: client: %w", err)
	}
	certs, err := secrets.LoadCertificates(secrets.Files(cfg.TLSFiles), zerolog.Nop())
	if err != nil {
		return nil, fmt.Errorf("node: client: %w", err)
	}
	client := transport.NewClient(transport.ClientConfig{
		Addr: addr, TLS: tlsConfig, TLSNow: certs.Source(), Token: strings.TrimRight(cfg.Token, "\r\n"), Dial: cfg.machine.Dial,
		BasePath: cfg.BasePath,
	})
	keys.GiveHTTP(client)
	return &Client{client}, nil
}

func serverAddress(cfg ClientConfig) (string, *tls.Config, error) {
	raw := cfg.Server
	if !strings.Contains(raw, "://") {
		raw = "http://" + raw
	}
	u, err := url.Parse(raw)
	if err != nil {
		return "", nil, fmt.Errorf("server %q: %w", cfg.Server, err)
	}
	if u.Scheme != "http" && u.Scheme != "https" {
		return "", nil, fmt.Errorf("server %q: want host:port or http://host:port", cfg.Server)
	}
	if u.Scheme == "https" && cfg.TLS == nil {
		cfg.TLS = &tls.Config{}
	}
	if _, _, err := net.SplitHostPort(u.Host); err != nil {
		return "", nil, fmt.Errorf("server %q: %w", cfg.Server, err)
	}
	return u.Host, cfg.TLS, nil
}

// Get returns a key's value. It fails like Group.Get, with ErrUnknownGroup if the member does not
// have the group, or because the member does not answer.
func (c *Client) Get(ctx context.Context, group, key string) (Value, error) {
	resp, err := c.do(ctx, transport.Request{Op: transport.Get, Group: group, Key: key})
	if err != nil {
		return Value{}, err
	}
	return Value{Data: keystate.Share(resp.Value), TTL: resp.TTL}, nil
}

// GetItem returns a key's value with its flags and its CAS number. It fails like Get.
func (c *Client) GetItem(ctx context.Context, group, key string) (Item, error) {
	resp, err := c.do(ctx, transport.Request{Op: transport.Update, Group: group, Key: key})
	if err != nil {
		return Item{}, err
	}
	var a keystate.Answer
	readAnswer(&resp, &a)
	return itemOf(a), nil
}

// GetMany gets many keys at once, like Group.GetMany. It sends one request for every 1,024 keys.
func (c *Client) GetMany(ctx context.Context, group string, keys []string) (map[string]Value, error) {
	all := collector[Value]{values: make(map[string]Value, len(keys))}
	for some := range slices.Chunk(keys, transport.MaxKeys) {
		resp, err := c.do(ctx, transport.Request{Op: transport.GetMany, Group: group, Keys: some})
		if err != nil {
			all.errs = append(all.errs, err)
			break
		}
		for i, item := range resp.Items {
			v, err := Value{Data: keystate.Share(item.Value), TTL: item.TTL}, errorOf(item)
			if item.Code == transport.Omitted { // the reply had no room for it
				v, err = c.Get(ctx, group, some[i])
			}
			all.add(some[i], v, err)
		}
	}
	return all.values, errors.Join(all.errs...)
}

// Set stores a value, like Group.Set.
func (c *Client) Set(ctx context.Context, group, key string, v Value) error {
	if v.TTL < 0 { // a request cannot express that
		return fmt.Errorf("set: the TTL is %v: want no negative duration", v.TTL)
	}
	_, err := c.do(ctx, transport.Request{Op: transport.Set, Group: group, Key: key, Value: v.Data, TTL: v.TTL, Once: true})
	return err
}

// Update changes a key, like Group.Update.
func (c *Client) Update(ctx context.Context, group, key string, u Update) (Item, error) {
	if u.TTL < 0 { // a request cannot express that
		return Item{}, fmt.Errorf("update: the TTL is %v: want no negative duration", u.TTL)
	}
	change := u.change()
	change.ID = order.NewID()
	resp, err := c.do(ctx, transport.Request{Op: transport.Update, Group: group, Key: key, Change: change, Once: true})
	if err != nil {
		return Item{}, err
	}
	item, err := order.Outcome(change, &resp)
	return itemAfter(item), err
}

// Remove removes a key from the cluster, like Group.Remove. But the removal only goes on after ctx
// has ended if the request has reached the node. So after a change of the origin, pass
// context.WithoutCancel of a request's context, with a timeout, and repeat a call that has failed.
func (c *Client) Remove(ctx context.Context, group, key string) error {
	_, err := c.do(ctx, transport.Request{Op: transport.Remove, Group: group, Key: key, Once: true})
	return err
}

// RemovePrefix removes all keys that begin with a prefix from the cluster, like Group.RemovePrefix.
// See Remove for ctx.
func (c *Client) RemovePrefix(ctx context.Context, group, prefix string) error {
	if prefix == "" {
		return c.Purge(ctx, group)
	}
	_, err := c.do(ctx, transport.Request{Op: transport.RemovePrefix, Group: group, Key: prefix, Once: true})
	return err
}

// Purge removes all keys of a group from the cluster, like Group.Purge. See Remove for ctx.
func (c *Client) Purge(ctx context.Context, group string) error {
	_, err := c.do(ctx, transport.Request{Op: transport.Purge, Group: group, Once: true})
	return err
}

func (c *Client) do(ctx context.Context, r transport.Request) (transport.Response, error) {
	resp, err := c.transport.Do(cmp.Or(ctx, context.Background()), r)
	if err != nil {
		return transport.Response{}, err
	}
	return resp, errorOf(resp)
}

// Close closes the connections.
func (c *Client) Close() { c.transport.Close() }

// SetSecrets replaces ClientConfig.Secret and ClientConfig.AcceptSecrets, also while requests are
// under way. It fails if a secret is empty, or if there are more than MaxSecrets, and changes
// nothing then. It is safe for concurrent use.
func (c *Client) SetSecrets(use []byte, accept ...[]byte) error {
	ring, err := secrets.NewKeyring(use, accept)
	if err == nil && len(ring) == 0 {
		err = errors.New("a secret is empty")
	}
	if err != nil {
		return fmt.Errorf("node: client: set secrets: %w", err)
	}
	ring.GiveHTTP(c.transport)
	return nil
}

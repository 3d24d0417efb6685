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
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/machine"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/secrets"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/transport"
)

// ClientConfig configures a [Client]. Only Server is required.
type ClientConfig struct {
	// Server is the host:port of any member, or its URL.
	Server string

	// Secret is the cluster's secret, which authenticates both ends and encrypts the connections.
	// If empty, the client needs the members' Token. Members with a secret and no token serve it
	// only on their own machine. Without the secret, only TLS encrypts the connections.
	Secret []byte

	// Encryption says when connections are encrypted with the Secret. If zero, EncryptionAuto.
	Encryption Encryption

	// AcceptSecrets are additional secrets with which members may sign their replies during a
	// secret rotation.
	AcceptSecrets [][]byte

	// TLS configures the connections. If nil, the client uses plain HTTP, unless Server is an https
	// URL or TLSFiles is set.
	TLS *tls.Config

	// TLSFiles names the certificate files, for members that authenticate clients by certificate.
	// If zero, see TLS.
	TLSFiles TLSFiles

	// Token is the members' Config.ClientToken. Trailing line breaks, as read from a file, are
	// ignored. If empty, no token is sent.
	Token string

	// BasePath is the members' Config.BasePath. If empty, it is /_gocache/, which members always
	// serve unless they are mounted under another path.
	BasePath string

	machine machine.Machine
}

// Client accesses a cluster from outside, through one of its members. It owns no keys and has no
// near cache, so every call is a network request. It does not retry writes: a write that gets no
// reply may or may not have been applied. It is safe for concurrent use.
type Client struct {
	transport *transport.Client
	outdating *task.Scope // the requests of outdateAfter
	closing   sync.Once

	withClientHooks //nolint:unused // read through hook.Of
}

// NewClient returns a Client, which connects on first use. Call [Client.Close] when it is no longer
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
	canEncrypt := len(keys) > 0 || tlsConfig != nil || certs != nil
	if err := checkEncryption(cfg.Encryption, canEncrypt, "Encryption", "Secret"); err != nil {
		return nil, fmt.Errorf("node: client: %w", err)
	}
	client := transport.NewClient(transport.ClientConfig{
		Addr: addr, TLS: tlsConfig, TLSNow: certs.Source(), Token: strings.TrimRight(cfg.Token, "\r\n"), Dial: cfg.machine.Dial,
		BasePath: cfg.BasePath, Encryption: cfg.Encryption,
	})
	keys.GiveHTTP(client)
	c := &Client{transport: client, outdating: new(task.Scope)}
	hook.Set[hook.Client](c, client)
	return c, nil
}

func serverAddress(cfg ClientConfig) (string, *tls.Config, error) {
	raw := cfg.Server
	if !strings.Contains(raw, "://") {
		raw = "http://" + raw
	}
	u, err := url.Parse(raw)
	if err != nil {
		return "", nil, fmt.Errorf("invalid server address %q: %w", cfg.Server, err)
	}
	if u.Scheme != "http" && u.Scheme != "https" {
		return "", nil, fmt.Errorf("invalid server address %q: must be host:port or http://host:port", cfg.Server)
	}
	if u.Scheme == "https" && cfg.TLS == nil {
		cfg.TLS = &tls.Config{}
	}
	if _, _, err := net.SplitHostPort(u.Host); err != nil {
		return "", nil, fmt.Errorf("invalid server address %q: %w", cfg.Server, err)
	}
	return u.Host, cfg.TLS, nil
}

// Get returns a key's value. It fails like [Group.Get], with [ErrUnknownGroup] if the member does
// not have the group, or with a network error if the member does not respond.
func (c *Client) Get(ctx context.Context, group, key string) (Value, error) {
	resp, err := c.do(ctx, transport.Request{Op: transport.Get, Group: group, Key: key})
	if err != nil {
		return Value{}, err
	}
	return Value{Data: keystate.Share(resp.Value), TTL: resp.TTL}, nil
}

// GetItem is like [Client.Get], but also returns the value's flags and CAS number.
func (c *Client) GetItem(ctx context.Context, group, key string) (Item, error) {
	resp, err := c.do(ctx, transport.Request{Op: transport.Update, Group: group, Key: key})
	if err != nil {
		return Item{}, err
	}
	return itemOf(keystate.Answer{
		Data: keystate.Share(resp.Value), TTL: resp.TTL, Flags: resp.Flags, Touched: resp.Touched, Version: resp.Version,
	}), nil
}

// GetMany reads a batch of keys, like [Group.GetMany]. Its values may share a buffer of up to 16
// MiB. Use [Value.Clone] to retain one of them for long.
func (c *Client) GetMany(ctx context.Context, group string, keys []string) (map[string]Value, error) {
	all := collector[Value]{values: make(map[string]Value, len(keys))}
	err := c.getBatches(ctx, group, keys, transport.MaxKeys, &all)
	return all.values, errors.Join(append(all.errs, err)...)
}

// getBatches gets keys in batches of a size. It stops at the first request that fails as a whole.
func (c *Client) getBatches(ctx context.Context, group string, keys []string, size int, all *collector[Value]) error {
	for some := range slices.Chunk(keys, size) {
		resp, err := c.do(ctx, transport.Request{Op: transport.GetMany, Group: group, Keys: some})
		if err != nil {
			return err
		}
		var omitted []string // the reply had no room for them
		for i, item := range resp.Items {
			if item.Code == transport.Omitted {
				omitted = append(omitted, some[i])
			} else {
				all.add(some[i], Value{Data: keystate.Share(item.Value), TTL: item.TTL}, errorOf(message.FailureOf(&item)))
			}
		}
		if fit := len(some) - len(omitted); fit <= 1 {
			for _, key := range omitted {
				v, err := c.Get(ctx, group, key)
				all.add(key, v, err)
			}
		} else if err := c.getBatches(ctx, group, omitted, fit, all); err != nil {
			return err
		}
	}
	return nil
}

// Set stores a value, like [Group.Set]. If it fails, the client asks the member to invalidate the
// key, which has an effect only in a group with an origin. If that request fails too, the old value
// stays.
func (c *Client) Set(ctx context.Context, group, key string, v Value) error {
	if isOfLoader(ctx) {
		return errInLoader
	}
	err := checkTTL(&message.Change{Op: message.Set, TTL: v.TTL}) // a request has no negative TTL
	if err == nil {
		_, err = c.do(ctx, transport.Request{Op: transport.Set, Group: group, Key: key, Value: v.Data, TTL: v.TTL, Once: true})
	}
	c.outdateAfter(ctx, group, key, err)
	return err
}

// Update atomically modifies a key, like [Group.Update]. A failure to store a value is handled as
// in [Client.Set].
func (c *Client) Update(ctx context.Context, group, key string, u Update) (Item, error) {
	change := u.change()
	if change.Op.Stores() && isOfLoader(ctx) {
		return Item{}, errInLoader
	}
	item, err := c.update(ctx, group, key, &change)
	if change.Op.Stores() {
		c.outdateAfter(ctx, group, key, err)
	}
	return item, err
}

func (c *Client) update(ctx context.Context, group, key string, change *message.Change) (Item, error) {
	if err := checkTTL(change); err != nil { // a request has no negative TTL
		return Item{}, err
	}
	encoded := change.Encode(message.NewID())
	resp, err := c.do(ctx, transport.Request{Op: transport.Update, Group: group, Key: key, Change: &encoded, Once: true})
	if err != nil {
		return Item{}, err
	}
	result := message.DecodeResult(change, &resp)
	return itemAfter(result.Item), result.Err
}

// outdateTimeout limits the request that follows a failed write.
const outdateTimeout = 2 * time.Second

// outdateAfter has the member invalidate a key if storing its value has failed with err, because
// the write may never have reached the group. It waits for the reply until ctx ends.
func (c *Client) outdateAfter(ctx context.Context, group, key string, err error) {
	_, isHandled := errors.AsType[*UnreachableError](err) // the member retries the invalidation
	if err == nil || isHandled || isUnmet(err) || errors.Is(err, ErrUnknownGroup) {
		return
	}
	ctx = cmp.Or(ctx, context.Background())
	detached, cancel := context.WithTimeout(context.WithoutCancel(ctx), outdateTimeout)
	isRunning := c.outdating.Go(func() {
		defer cancel()
		_, _ = c.do(detached, outdateRequest(group, key)) // the caller has the write's error
	})
	if !isRunning {
		cancel()
	}
	select {
	case <-detached.Done():
	case <-ctx.Done():
	}
}

// Remove invalidates a key on every member, like [Group.Remove]. However, the invalidation is
// retried in the background only if the request reached the member before ctx ended. After changing
// the origin, detach a request's context with [context.WithoutCancel], add a timeout, and retry if
// Remove fails.
func (c *Client) Remove(ctx context.Context, group, key string) error {
	_, err := c.do(ctx, transport.Request{Op: transport.Remove, Group: group, Key: key, Once: true})
	return err
}

// RemovePrefix invalidates all keys that begin with prefix, like [Group.RemovePrefix]. See
// [Client.Remove] for advice on ctx. An empty prefix is an error.
func (c *Client) RemovePrefix(ctx context.Context, group, prefix string) error {
	if prefix == "" {
		return errEmptyPrefix
	}
	_, err := c.do(ctx, transport.Request{Op: transport.RemovePrefix, Group: group, Key: prefix, Once: true})
	return err
}

// Purge invalidates all keys of a group, like [Group.Purge]. See [Client.Remove] for advice on ctx.
func (c *Client) Purge(ctx context.Context, group string) error {
	_, err := c.do(ctx, transport.Request{Op: transport.Purge, Group: group, Once: true})
	return err
}

func (c *Client) do(ctx context.Context, r transport.Request) (transport.Response, error) {
	resp, err := c.transport.Do(cmp.Or(ctx, context.Background()), r)
	if err != nil {
		return transport.Response{}, err
	}
	return resp, errorOf(message.FailureOf(&resp))
}

// Close closes the client's connections. It first waits for the invalidations that follow failed
// writes: see [Client.Set].
func (c *Client) Close() {
	c.closing.Do(func() { c.outdating.Close(outdateTimeout) })
	c.transport.Close()
}

// SetSecrets replaces [ClientConfig.Secret] and [ClientConfig.AcceptSecrets]. It fails, and changes
// nothing, if a secret is empty or there are more than [MaxSecrets]. It is safe to call while
// requests are in progress.
func (c *Client) SetSecrets(use []byte, accept ...[]byte) error {
	ring, err := secrets.NewKeyring(use, accept)
	if err == nil && len(ring) == 0 {
		err = errors.New("secrets must not be empty")
	}
	if err != nil {
		return fmt.Errorf("node: client: failed to set secrets: %w", err)
	}
	ring.GiveHTTP(c.transport)
	return nil
}

package node

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/node/internal/advertise"
	"github.com/p2pcache/p2pcache/node/internal/field"
	"github.com/p2pcache/p2pcache/node/internal/logqueue"
	"github.com/p2pcache/p2pcache/node/internal/machine"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/pool"
	"github.com/p2pcache/p2pcache/node/internal/secrets"
)

// Config configures a node: how others reach it, and whom it trusts. The zero value is a node that
// is alone and opens no port.
//
// Members must agree on Cluster, on Secret, and on whether they use TLS. A member that differs is
// refused, and the logs say why. A rolling restart may change the other fields.
type Config struct {
	// Name is the member's name on the ring, unique in the cluster. A node that restarts with the
	// same name gets its old keys back. If empty, it is the advertised HTTP address.
	Name string

	// Listen is the host:port on which the node serves peers and clients. Port 0 picks a free one.
	// If Listen is empty and Listener is nil, the node opens no port: mount Handler in a server,
	// and set Advertise to the address of that.
	Listen string

	// Listener is used instead of one that the node opens itself. The node closes it, unless New
	// fails. If nil, see Listen.
	Listener net.Listener

	// Gossip is the IP:port on which the node gossips, over UDP and TCP. Port 0 picks a free one.
	// If empty, the node does not gossip: it is alone, or SetPeers tells it its peers.
	Gossip string

	// Advertise is the address at which others reach this node. It is an IP, or a host:port if the
	// HTTP port is another one than Listen's, as behind a proxy. If empty, it is the IP that Listen
	// or Gossip binds. If they bind every address, it is the private IPv4 address of this machine
	// or, if it has none, its only other address.
	Advertise string

	// Zone names the failure domain of the node, such as a rack or a data centre. If empty, it has
	// none.
	Zone string

	// Weight is the node's share of the keys, relative to the others'. If zero, 1; at most
	// MaxWeight.
	Weight int

	// Cluster is a label that all members share. Gossip of a cluster with another label is refused.
	// If empty, "p2pcache".
	Cluster string

	// GossipProfile says how often the members check each other, and how soon they find one dead.
	// It is GossipLAN, GossipWAN, GossipLocal or one of your own. If zero, GossipLAN; a field that
	// is zero has the value of GossipLAN.
	GossipProfile GossipProfile

	// MaxMembers limits the number of members. Gossip of further ones is refused. If zero, it is
	// the constant MaxMembers. Raise it on all members before the cluster grows beyond it.
	MaxMembers int

	// AllowForeignHTTP accepts members whose HTTP address is a host name, or has another IP than
	// their gossip address. If false, they are refused, because a forged member could direct the
	// others' requests to any host. Set it on all members before one gets such an address.
	AllowForeignHTTP bool

	// Secret protects the cluster. Keys that are derived from it encrypt gossip and sign requests
	// between members. Clients must sign their requests too, unless they run on the same machine.
	// If empty, anybody can pose as a member, and the node refuses to bind any address but loopback
	// unless Insecure is set.
	Secret []byte

	// AcceptSecrets are further secrets that the node accepts, while the cluster changes its
	// secret: see SetSecrets. If empty, there are none.
	AcceptSecrets [][]byte

	// Insecure allows a node without a Secret to bind other addresses than loopback. If false, New
	// refuses that.
	Insecure bool

	// TLS is used to serve, and to connect to peers. If nil, plain HTTP, unless TLSFiles is set.
	TLS *tls.Config

	// TLSFiles has the certificates with which nodes authenticate each other. If zero, see TLS.
	TLSFiles TLSFiles

	// ClientListen is a host:port on which the node serves only clients from outside the cluster,
	// who need no certificate there. Port 0 picks a free one, which ClientAddr returns. If empty,
	// clients are served on Listen.
	ClientListen string

	// HoldClients makes requests of clients from outside the cluster wait until it is closed, or
	// until their deadline. Close it after Join or SetPeers has returned: before that, the node
	// takes itself for the owner of all keys. Members, Fallback and calls in this process do not
	// wait. Leave refuses the clients that still wait. If nil, clients are served at once.
	HoldClients <-chan struct{}

	// HoldRequests makes the requests of members and clients on Listen wait until it is closed.
	// Close it when all groups are made, and before Join: no request is then refused for a group
	// that is yet to come. Fallback does not wait, so health checks are answered while NewGroup
	// reads a snapshot. If nil, no request waits.
	HoldRequests <-chan struct{}

	// ClientToken is a token that clients may send instead of a signature, as "Authorization:
	// Bearer TOKEN". If empty, they must run on the same machine, or know Secret. Without a Secret,
	// clients on other machines must send the token, but anybody can pose as a member.
	ClientToken string

	// AcceptClientTokens are further tokens that the node accepts, while clients change theirs: see
	// SetClientTokens. They need a ClientToken. If empty, there are none.
	AcceptClientTokens []string

	// RequireAuth makes clients on the same machine send ClientToken, or know Secret, like those on
	// other machines. Set it if there are users or containers on the machine that are not trusted.
	// If false, they need neither. RequireAuth needs a Secret or a ClientToken. Without a Secret,
	// the node does not answer other members.
	RequireAuth bool

	// GroupcacheCompat serves clients of golang/groupcache, and fetches from its servers. Requests
	// without an Accept header are then answered in protobuf, a plus in their path means a space,
	// and peers may reply like groupcache. If false, replies are raw bytes, a plus is a plus, and
	// only members of this project can be peers.
	GroupcacheCompat bool

	// RequestContext derives the context of a request from its header, such as the trace that it is
	// part of. A Loader that the request leads to finds the context's values. The header of another
	// member's request has at most the field Traceparent, as returned by that member's TraceParent.
	// If nil, requests have no values.
	RequestContext func(*http.Request) context.Context

	// TraceParent returns the trace that the context of a Get is part of, in the format of the
	// field traceparent of W3C Trace Context, or "" if there is none. The node sends it to the
	// member that it asks. If nil, no traces are sent.
	TraceParent func(context.Context) string

	// BasePath is the path under which members ask each other, with a slash at both ends. Set it if
	// Handler is mounted under another path than /_gocache/ on a server of your own. Such members
	// must all have the same. A node with Listen or Listener also tries /_gocache/, so it may have
	// another one. If empty, it is /_gocache/, which Handler serves in any case.
	BasePath string

	// Fallback serves the paths outside /_gocache/ on the node's listen address. If nil, they are
	// not found, except for the pages of package nodeadmin if the program uses it.
	Fallback http.Handler

	// Logger receives what an operator should know. The zero value discards it. The node writes to
	// it in the background, and drops lines if 1,024 are waiting. New and Close wait up to a second
	// for their lines.
	Logger zerolog.Logger

	// DrainTimeout bounds the time of Leave: to hand over entries, to inform the others, and to
	// finish open requests. If zero, 30 s.
	DrainTimeout time.Duration

	// SnapshotDir is a directory for this node alone. If it is set, Leave saves there what it
	// cannot hand over, and the NewGroup of the next process restores it. If the node had other
	// members, that happens once they are back, and Gets wait for it for some seconds. A value that
	// was replaced or removed meanwhile does not return. Leave keeps what is not restored yet, and
	// Close drops it like a crash. A snapshot that cannot be saved, or is corrupt or too old, is
	// logged, and is no error. New fails if it cannot read or rename the snapshot, and leaves that
	// as it is. It fails with ErrSnapshotDirInUse if another node has the directory. If empty,
	// nothing is on disk.
	SnapshotDir string

	// SnapshotMaxAge is the age from which on a snapshot is not used. If zero, 10 minutes.
	SnapshotMaxAge time.Duration

	// BeforeClose is called by Leave after the node has handed over its entries and left. Calls
	// still work then, through the other members. Shut down the program's own servers in it, so
	// that their requests end before the node closes. It must return when ctx ends. It may be nil.
	BeforeClose func(ctx context.Context)

	// FieldNames are the names by which the program's users know these fields, such as "--listen"
	// for "Listen". Errors and log lines use them. A field that is missing keeps its own name. The
	// map must not be changed afterwards.
	FieldNames map[string]string

	machine   machine.Machine // for simulations
	logs      *logqueue.Queue // between the node and the Logger that it was given
	poolHosts func() []string // of the peers of package groupcache; nil if the node has no pool
}

// Defaults of Config.
const (
	DefaultCluster        = "p2pcache"
	DefaultWeight         = 1
	DefaultDrainTimeout   = 30 * time.Second
	DefaultSnapshotMaxAge = 10 * time.Minute
)

// MaxWeight is the largest Config.Weight.
const MaxWeight = hashring.MaxWeight

// MaxMembers is the largest Config.MaxMembers, and its default.
const MaxMembers = membership.DefaultMaxMembers

func (c Config) withDefaults() Config {
	if c.Weight == 0 {
		c.Weight = DefaultWeight
	}
	if c.Cluster == "" {
		c.Cluster = DefaultCluster
	}
	if c.DrainTimeout == 0 {
		c.DrainTimeout = DefaultDrainTimeout
	}
	if c.SnapshotMaxAge == 0 {
		c.SnapshotMaxAge = DefaultSnapshotMaxAge
	}
	return c
}

// nameOf returns the name of a field in messages.
func (c Config) nameOf(name string) string { return field.Names(c.FieldNames).Of(name) }

func (c Config) validate() error {
	var errs []error
	if c.Listen != "" && c.Listener != nil {
		errs = append(errs, errors.New("config: Listen and Listener are both set: give one"))
	}
	if c.Weight < 1 || c.Weight > MaxWeight {
		errs = append(errs, fmt.Errorf("config: %s is %d: want 1 to %d", c.nameOf("Weight"), c.Weight, MaxWeight))
	}
	if c.TLS != nil && c.TLSFiles != (TLSFiles{}) {
		errs = append(errs, errors.New("config: TLS and TLSFiles are both set: give one"))
	}
	if c.TLSFiles != (TLSFiles{}) && c.TLSFiles.Cert == "" {
		errs = append(errs, errors.New("config: TLSFiles has no Cert to serve with"))
	}
	if len(c.AcceptClientTokens) > 0 {
		if err := checkTokens(c.ClientToken, c.AcceptClientTokens); err != nil {
			errs = append(errs, fmt.Errorf("config: %s: %w", c.nameOf("ClientToken"), err))
		}
	}
	if c.RequireAuth && len(c.Secret) == 0 && c.ClientToken == "" {
		errs = append(errs, fmt.Errorf("config: %s is set, and nobody could be let in: set %s or %s",
			c.nameOf("RequireAuth"), c.nameOf("Secret"), c.nameOf("ClientToken")))
	}
	if err := checkBasePath(c.BasePath); err != nil {
		errs = append(errs, fmt.Errorf("config: %s: %w", c.nameOf("BasePath"), err))
	}
	if c.SnapshotMaxAge < 0 {
		errs = append(errs, fmt.Errorf("config: %s is %v: want a positive duration", c.nameOf("SnapshotMaxAge"), c.SnapshotMaxAge))
	}
	if c.DrainTimeout < 0 {
		errs = append(errs, fmt.Errorf("config: %s is %v: want a positive duration", c.nameOf("DrainTimeout"), c.DrainTimeout))
	}
	return errors.Join(errs...)
}

// checkBasePath refuses paths that are not written as they are sent.
func checkBasePath(path string) error {
	if path == "" {
		return nil
	}
	u, err := url.Parse(path)
	if err != nil || u.Path != path || u.EscapedPath() != path || path[0] != '/' || path[len(path)-1] != '/' || strings.Contains(path, "//") {
		return fmt.Errorf("%q: want a path such as /cache/", path)
	}
	return nil
}

func init() {
	machine.Use = func(config any, m machine.Machine) { config.(*Config).machine = m }
	pool.Use = func(config any, hosts func() []string) { config.(*Config).poolHosts = hosts }
}

// Check returns an error if New would refuse c. c may be meant for another machine, so Check opens
// no port and looks up no name. It does not find ports that are in use, or problems with the IPs of
// host names and of the machine itself.
func (c Config) Check() error {
	if err := c.withDefaults().check(); err != nil {
		return fmt.Errorf("node: %w", err)
	}
	return nil
}

func (c Config) check() error {
	if err := c.validate(); err != nil {
		return err
	}
	addr, err := c.expectedAddress()
	if err != nil {
		return err
	}
	keys, err := secrets.NewKeyring(c.Secret, c.AcceptSecrets)
	if err != nil {
		return err
	}
	if _, err := c.TLSFiles.Config(); err != nil {
		return fmt.Errorf("TLS: %w", err)
	}
	if c.Gossip == "" {
		return nil
	}
	return c.membership(cmp.Or(c.Name, addr), addr, keys).Check()
}

// expectedAddress returns the HTTP address that the node will advertise. If that depends on the
// machine, it returns one of the same form.
func (c Config) expectedAddress() (addr string, err error) {
	at := c.addresses()
	if c.Listen != "" {
		if at.Bound, err = advertise.WouldBind(c.Listen); err != nil {
			return "", err
		}
	}
	if err := c.requireSecret(at.Bound); err != nil {
		return "", err
	}
	return advertise.Guess(at)
}

func (c Config) addresses() advertise.Config {
	return advertise.Config{
		Listen: c.Listen, Bound: addrOf(c.Listener), Gossip: c.Gossip, Advertise: c.Advertise, AllowForeignHTTP: c.AllowForeignHTTP,
		Names: c.FieldNames,
	}
}

// addrOf returns the address of a listener, or "" if it is nil.
func addrOf(l net.Listener) string {
	if l == nil {
		return ""
	}
	return l.Addr().String()
}

// requireSecret returns an error if other machines can reach the address that a listener has bound,
// or another one of the node, and neither a secret nor Insecure is set.
func (c Config) requireSecret(bound string) error {
	for _, addr := range []string{bound, c.Gossip, c.ClientListen} {
		if len(c.Secret) == 0 && !c.Insecure && advertise.IsExposed(addr) {
			return fmt.Errorf("%s can be reached from other machines and nothing protects it: set %s, or %s",
				addr, c.nameOf("Config.Secret"), c.nameOf("Config.Insecure"))
		}
	}
	return nil
}

// membership returns the configuration for package membership.
func (c Config) membership(name, httpAddr string, keys secrets.Keyring) membership.Config {
	protocol := peers.Current
	if c.machine.SeemsOld {
		protocol = peers.Unordered
	}
	return membership.Config{
		Name: name, HTTPAddr: httpAddr, Zone: c.Zone, Weight: c.Weight, AuthVersion: peers.AuthVersion, Protocol: uint32(protocol),
		Bind: c.Gossip, Advertise: advertise.GossipIP(c.addresses(), httpAddr),
		Label: c.Cluster, Key: keys.Use().Gossip, Profile: c.GossipProfile,
		MaxMembers: c.MaxMembers, AllowForeignHTTP: c.AllowForeignHTTP,
		Logger: c.Logger, Network: c.machine.Gossip,
	}
}

// TLSFiles names PEM files with which nodes authenticate each other. They are read again after they
// have changed. If their new content is invalid, for example because they are just being written,
// the old content stays in use. The zero value means no TLS.
type TLSFiles struct {
	// Cert is a certificate with its chain, and Key its private key. A node needs both. A client
	// may have neither.
	Cert, Key string

	// CA has the certificate authorities that are accepted. If empty, those are the ones that this
	// machine trusts, and clients need no certificate.
	CA string
}

// Config reads the files, and returns a configuration for servers and clients. It is nil for the
// zero value.
func (f TLSFiles) Config() (*tls.Config, error) { return secrets.Files(f).Config() }

// GossipProfile sets how often the members of a cluster check each other, and how fast they spread
// news. If members differ, writes wait for a silent one as long as the slowest profile says.
type GossipProfile = membership.Profile

// GossipLAN is for members in one data centre. They notice a dead member within two seconds.
func GossipLAN() GossipProfile { return membership.LAN() }

// GossipWAN is for members that are up to some 300 ms apart. They notice a dead member within some
// fifteen seconds.
func GossipWAN() GossipProfile { return membership.WAN() }

// GossipLocal is for members on one machine. They notice a dead member within a second.
func GossipLocal() GossipProfile { return membership.Local() }

// ParseGossipProfile parses the name of a profile (lan, wan or local) and, after commas, the
// settings to change, as in "wan,probe-interval=2s,gossip-nodes=5".
func ParseGossipProfile(text string) (GossipProfile, error) { return membership.ParseProfile(text) }

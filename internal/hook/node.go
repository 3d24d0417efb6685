package hook

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/p2pcache/p2pcache/internal/access"
)

// ErrNoMailbox means that the member has no function for the address of Node.SendMessage.
var ErrNoMailbox = errors.New("nothing there receives the message")

// Config has the hidden settings of a node.Config.
type Config struct {
	// ExpectsPeers keeps the node from founding a cluster before SetPeers.
	ExpectsPeers bool
}

// Node has the hooks of a node.Node. It is safe for concurrent use.
type Node interface {
	Inspector

	// RoundTrip requests a page of another member. The host of r's URL must be that member's
	// HTTPAddr. The request is encrypted like the node's own, but is not signed, and must have no
	// body.
	RoundTrip(r *http.Request) (*http.Response, error)

	// PageKeys returns the keys that protect the pages for operators, or nil if nothing does.
	PageKeys() *access.Keys

	// ServePages serves pages on the node's own address, outside of /_gocache/, where other members
	// ask for them. If the node has a Fallback, they get only the signed requests that are encrypted
	// with the secret. stop is called once the node closes, and Close waits for it.
	ServePages(pages http.Handler, stop func())

	// AdminHandler returns the handler that create has returned in the first call.
	AdminHandler(create func() http.Handler) http.Handler

	// View describes the view that the members have agreed on.
	View() View

	// AwaitExit returns nil once there is evidence that the process which now answers at an address
	// of SetPeers has ended. It fails if ctx ends or the node closes first.
	AwaitExit(ctx context.Context, addr string) error

	// AwaitCluster waits, as a Get does, for a lease that is about to come. It reports whether the
	// node has one, or is a client of a working cluster. If not, its Gets read through.
	AwaitCluster(ctx context.Context) bool

	// LackedQuorum reports whether the node has lacked its quorum at any time from since until now.
	LackedQuorum(since time.Time) bool

	// HandleMessages passes each message that a member sends to an address of this node to receive,
	// until stop is called. Clients outside the cluster cannot send messages.
	//
	// receive must not block or keep the message, and must be safe for concurrent use. The sender
	// gets the text of its error. A later call with the same address replaces receive.
	HandleMessages(address string, receive func(message []byte) error) (stop func())

	// SendMessage sends up to 1 MiB to an address of a member, which may be this one. It returns nil
	// once the function of HandleMessages has returned nil there. It does not retry, and concurrent
	// messages may arrive in any order.
	SendMessage(ctx context.Context, member, address string, data []byte) error
}

// Inspector is the part of [Node] that the pages for operators read.
type Inspector interface {
	// GroupSettings returns the current settings of the node's groups, sorted by name.
	GroupSettings() []GroupSettings

	// MostRequested returns up to limit keys with the most recent Gets on this node, in descending
	// order, and the period that the counts cover, which is up to ten minutes. Requests from other
	// members are counted by those members. Internal keys, such as memo's tags, are left out. Gets
	// are sampled once a group has more than a few hundred per second.
	MostRequested(limit int) (keys []KeyGets, counted time.Duration)

	// Largest returns up to limit keys with the largest values on this node, in descending order and
	// without internal keys. It scans all entries, which takes a few milliseconds per hundred
	// thousand. An object is listed once, with its full size. If the node lacks the object's Info,
	// the size is the end offset of the last chunk that it holds.
	Largest(limit int) []KeySize

	// Arcs samples the ring at evenly spaced points, starting at 0, and returns the name of the
	// member that owns each point. It returns nil if the ring is empty.
	Arcs(points int) []string

	// Position returns a key's position on the ring, from 0 to 1.
	Position(group, key string) float64

	// IsLocal reports whether r was sent by a program on this machine, and not through a proxy. With
	// a ClientToken or RequireAuth, r must also carry the token. IsLocal returns an error if r must
	// be refused regardless: it has a wrong token, or a local browser sent it for a web site.
	IsLocal(r *http.Request) (bool, error)

	// MayBeMember reports whether a node without a Secret treats the sender of r as a member,
	// because it connects from a member's host or, if there is no ClientToken, claims to be one.
	// This is not authentication. With a Secret, MayBeMember returns false.
	MayBeMember(r *http.Request) bool
}

// GroupSettings are the settings of a group that are compared across members.
type GroupSettings struct {
	Name          string
	TTL           time.Duration
	Replicas      int
	MaxValueBytes int
	HasGateway    bool // true for a group of package objects
	IsAuxiliary   bool // see GroupConfig
}

// KeyGets is a key with its number of Gets.
type KeyGets struct {
	Group, Key string
	Gets       uint64
	Secret     bool // the group has no origin, so Key may be a session token: do not log it
}

// KeySize is a key with the length of its value.
type KeySize struct {
	Group, Key string
	Bytes      int
	Secret     bool // as in KeyGets
}

// Client has the hooks of a node.Client.
type Client interface {
	// RoundTrip requests a page of the client's server, whichever host r's URL names. The request
	// is encrypted like the client's own, and must have no body.
	RoundTrip(r *http.Request) (*http.Response, error)

	// Unencrypted returns why the latest connection could not be encrypted with the secret, or nil.
	Unencrypted() error
}

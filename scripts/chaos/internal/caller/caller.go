// Package caller sends commands by HTTP and by memcached's protocols, and records them in a
// history. It has four workloads: random commands on a few keys, locks, and sessions with and
// without locks.
package caller

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/history"
)

const (
	// timeout is longer than the nodes' own limit of a load, so that they report the error.
	timeout = 15 * time.Second

	// large in a value of the history stands for padding on the wire.
	large = "~"
)

var padding = strings.Repeat(".", 1<<20)

// Server is a node, or memcached.
type Server struct {
	Name      string
	Memcached string // host:port, or the path of a socket
	Group     string // URL of the group, without a final slash; if empty, HTTP is not used
	Binary    bool   // it speaks memcached's binary protocol, too
}

// Config is the configuration of a workload.
type Config struct {
	Servers []Server
	History *history.History
	Now     func() time.Duration // the clock of the history
	Seed    uint64

	// IsUp reports whether the server with an index takes calls. Mix and SessionStore then move
	// among those that do, as behind a load balancer. If nil, their callers keep their servers.
	IsUp func(server int) bool
}

// command is a way to ask for an operation.
type command struct {
	name   string
	op     history.Op
	line   string // of memcached's text protocol, with the placeholders of request
	method string // of HTTP

	binary bool // it belongs to memcached's binary protocol, like the fields below
	opcode byte
	quiet  bool   // the usual reply is left out
	expiry uint32 // in seconds
}

var (
	get        = command{name: "get", op: history.Get, line: "get KEY"}
	gets       = command{name: "gets", op: history.Get, line: "gets KEY"}
	set        = command{name: "set", op: history.Set, line: "set KEY 0 0 SIZE"}
	add        = command{name: "add", op: history.Add, line: "add KEY 0 0 SIZE"}
	metaAdd    = command{name: "ms ME", op: history.Add, line: "ms KEY SIZE ME"}
	replace    = command{name: "replace", op: history.Replace, line: "replace KEY 0 0 SIZE"}
	appendTo   = command{name: "append", op: history.Append, line: "append KEY 0 0 SIZE"}
	prependTo  = command{name: "prepend", op: history.Prepend, line: "prepend KEY 0 0 SIZE"}
	cas        = command{name: "cas", op: history.CompareAndSwap, line: "cas KEY 0 0 SIZE CAS"}
	incr       = command{name: "incr", op: history.Increment, line: "incr KEY DELTA"}
	decr       = command{name: "decr", op: history.Decrement, line: "decr KEY DELTA"}
	touch      = command{name: "touch", op: history.Touch, line: "touch KEY 86400"}
	touchPast  = command{name: "touch -1", op: history.Delete, line: "touch KEY -1"}
	gat        = command{name: "gat", op: history.GetAndTouch, line: "gat 86400 KEY"}
	gats       = command{name: "gats", op: history.GetAndTouch, line: "gats 86400 KEY"}
	deleteKey  = command{name: "delete", op: history.Delete, line: "delete KEY"}
	metaDelete = command{name: "md C", op: history.CompareAndDelete, line: "md KEY CCAS"}
	flushAll   = command{name: "flush_all", op: history.RemovePrefix, line: "flush_all"}

	httpGet    = command{name: "GET", op: history.Get, method: http.MethodGet}
	httpPut    = command{name: "PUT", op: history.Set, method: http.MethodPut}
	httpAdd    = command{name: "PATCH ADD", op: history.Add, method: http.MethodPatch}
	httpDelete = command{name: "DELETE", op: history.Remove, method: http.MethodDelete}
	httpPrefix = command{name: "DELETE prefix", op: history.RemovePrefix, method: http.MethodDelete}
	httpPurge  = command{name: "purge", op: history.RemovePrefix, method: http.MethodDelete}
)

func (c command) removesAll() bool { return c.op == history.RemovePrefix && c != httpPrefix }

// compares reports whether the command needs a cas number.
func (c command) compares() bool {
	return c.op == history.CompareAndSwap || c.op == history.CompareAndDelete
}

// storesValue reports whether the command gives a key a whole new value.
func (c command) storesValue() bool {
	return c.op == history.Set || c.op == history.Add || c.op == history.Replace || c.op == history.CompareAndSwap
}

// version is a value and its cas number.
type version struct {
	value string
	cas   uint64
}

// caller sends one command at a time to one server.
type caller struct {
	cfg    Config
	server Server
	at     int // the index of server in cfg.Servers
	random *rand.Rand
	client *http.Client
	read   map[string]version // by key: the latest that came with a cas number

	// A connection keeps the protocol of its first command. Each is nil until a command needs it.
	text, binary *connection
}

// newCallers returns callers that are spread evenly over the servers.
func newCallers(cfg Config, count int) (callers []*caller) {
	for i := range count {
		callers = append(callers, &caller{
			cfg: cfg, server: cfg.Servers[i%len(cfg.Servers)], at: i % len(cfg.Servers),
			random: rand.New(rand.NewPCG(cfg.Seed, uint64(i))),
			client: &http.Client{Transport: &http.Transport{}, Timeout: timeout}, read: map[string]version{},
		})
	}
	return callers
}

func (c *caller) close() {
	c.disconnect()
	c.client.CloseIdleConnections()
}

// moveTo makes the caller use the i-th server. After the last one comes the first.
func (c *caller) moveTo(i int) {
	c.disconnect()
	c.at = i % len(c.cfg.Servers)
	c.server = c.cfg.Servers[c.at]
}

// balance moves the caller to a random server that is up: now and then, and if its own is not up.
func (c *caller) balance() {
	if c.cfg.IsUp == nil {
		return
	}
	if c.cfg.IsUp(c.at) && c.random.IntN(moveShare) != 0 {
		return
	}
	for _, i := range c.random.Perm(len(c.cfg.Servers)) {
		if c.cfg.IsUp(i) {
			c.moveTo(i)
			return
		}
	}
}

func (c *caller) canSend(cmd command) bool {
	if cmd.binary {
		return c.server.Binary
	}
	return cmd.method == "" || c.server.Group != ""
}

// pick returns a random command that the server understands. Every second time, a binary form
// takes the place of a text command.
func (c *caller) pick(commands []command) command {
	for {
		cmd := commands[c.random.IntN(len(commands))]
		if forms := binaryForms[cmd]; c.server.Binary && len(forms) > 0 && c.random.IntN(2) == 0 {
			return forms[c.random.IntN(len(forms))]
		}
		if c.canSend(cmd) {
			return cmd
		}
	}
}

// pause waits for a random time up to most, or until ctx ends.
func (c *caller) pause(ctx context.Context, most time.Duration) {
	select {
	case <-time.After(time.Duration(c.random.Int64N(int64(most)))):
	case <-ctx.Done():
	}
}

// send sends a command with random arguments.
func (c *caller) send(cmd command, key string) history.Call { return c.do(cmd, c.newCall(cmd, key)) }

// do makes a call, and records it unless the server refused the connection.
func (c *caller) do(cmd command, call history.Call) history.Call {
	exchange := c.exchangeMemcached
	if cmd.binary {
		exchange = c.exchangeBinary
	} else if cmd.method != "" {
		exchange = c.exchangeHTTP
	}
	call.Began = c.cfg.Now()
	call.Outcome, call.Got, call.Err = exchange(cmd, call)
	call.Ended = c.cfg.Now()
	if call.Err != nil {
		call.Outcome = history.Unknown
	}
	if wasSent(call) {
		c.cfg.History.Add(call)
	}
	return call
}

// wasSent reports whether the call may have reached the server.
func wasSent(call history.Call) bool {
	failed, ok := errors.AsType[*net.OpError](call.Err)
	return !ok || failed.Op != "dial"
}

// newCall chooses the arguments of a command. The numbers are so large that no value of a key
// repeats. A decrement never shortens a number, because memcached would pad it.
func (c *caller) newCall(cmd command, key string) history.Call {
	call := history.Call{Op: cmd.op, Command: cmd.name, Node: c.server.Name, Key: key}
	switch cmd.op {
	case history.Set, history.Add, history.Replace, history.CompareAndSwap:
		call.Value = strconv.FormatUint(5e15+c.random.Uint64N(1e15), 10)
		if cmd.op == history.Set && c.random.IntN(10) == 0 {
			call.Value += large
		}
	case history.Append, history.Prepend:
		call.Value = "(" + strconv.FormatUint(c.random.Uint64N(1e12), 36) + ")"
	case history.Increment, history.Decrement:
		call.Delta = 1 + c.random.Uint64N(1e12)
	}
	if cmd.compares() {
		call.Seen = c.read[key].value
	}
	if cmd.removesAll() {
		call.Key = ""
	}
	return call
}

func expand(value string) string { return strings.ReplaceAll(value, large, padding) }

func abbreviate(value []byte) string {
	before, _, _ := bytes.Cut(value, []byte(padding[:1]))
	if after, ok := strings.CutPrefix(string(value[len(before):]), padding); ok {
		return string(before) + large + after
	}
	return string(value)
}

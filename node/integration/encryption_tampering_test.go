package integration_test

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
)

const (
	logsUnencrypted = "traffic to the member is not encrypted"
	logsRefusal     = "refusing to send unencrypted traffic to the member"
	logsCorruption  = "altered in transit"
)

// The pieces that an attack alters.

func upgradeRequest(p piece) bool { return p.upgrade && p.toMember && p.index == 0 }
func upgradeReply(p piece) bool   { return p.upgrade && !p.toMember && p.index == 0 }
func clientHello(p piece) bool    { return p.upgrade && p.toMember && p.index == 1 }
func serverHello(p piece) bool    { return p.upgrade && !p.toMember && p.index == 1 }
func clientProof(p piece) bool    { return p.upgrade && p.toMember && p.index == 4 }  // CertificateVerify
func serverProof(p piece) bool    { return p.upgrade && !p.toMember && p.index == 6 } // CertificateVerify
func requestData(p piece) bool    { return p.toMember && p.index > 0 && len(p.data) > smallValue/2 }
func replyData(p piece) bool      { return !p.toMember && p.index > 0 && len(p.data) > smallValue/2 }

// Replays leave out the requests to join a session, and refusals. That session may have ended, and
// a proxy that has every upgrade refused is one of the blockades.

func firstUpgrade(p piece) bool {
	return upgradeRequest(p) && !bytes.Contains(p.data, []byte("Gocache-Session"))
}

func acceptedUpgrade(p piece) bool {
	return upgradeReply(p) && bytes.HasPrefix(p.data, []byte("HTTP/1.1 101"))
}

// What an attack does to them.

func flipBit(data []byte) []byte { return flipBitAt(data, len(data)*3/4) }
func drop([]byte) []byte         { return nil }
func sendTwice(b []byte) []byte  { return slices.Concat(b, b) }

func flipBitAt(data []byte, at int) []byte {
	flipped := bytes.Clone(data)
	flipped[at] ^= 1
	return flipped
}

func rewrite(pattern, with string) func([]byte) []byte {
	compiled := regexp.MustCompile(pattern)
	return func(data []byte) []byte { return compiled.ReplaceAll(data, []byte(with)) }
}

// replayFirst replaces each piece with the first one.
func replayFirst() func([]byte) []byte {
	var first []byte
	return func(data []byte) []byte {
		if first == nil {
			first = data
		}
		return first
	}
}

// attack is a way in which the proxies alter traffic.
type attack struct {
	name    string
	applies func(piece) bool
	change  func([]byte) []byte
	refused bool // no request can succeed
}

func (a attack) alter(p piece) []byte {
	if a.applies(p) {
		return a.change(p.data)
	}
	return p.data
}

// attacks returns those that must expose nothing with either setting.
func attacks() []attack {
	return []attack{
		{"remove the offer", upgradeRequest, rewrite(`;tls=.*\r`, "\r"), true},
		{"offer off", upgradeRequest, rewrite(`;tls=\w+`, ";tls=off"), true},
		{"swap frames and tunnels", upgradeRequest, swapTunnel, true},
		{"rewrite the host", upgradeRequest, rewrite(`Host: .*\r`, "Host: localhost\r"), true},
		{"drop the upgrade", upgradeRequest, drop, true},
		{"replay an upgrade", firstUpgrade, replayFirst(), false},
		{"remove the answer", upgradeReply, rewrite(`;tls=on`, ""), true},
		{"answer off", upgradeReply, rewrite(`;tls=on`, ";tls=off"), true},
		{"remove the answer and the proof", upgradeReply, rewrite(`;tls=on|Gocache-Proof: .*\n`, ""), true},
		{"append data to the answer", upgradeReply, sendTwice, true},
		{"drop the answer", upgradeReply, drop, true},
		{"replay an answer", acceptedUpgrade, replayFirst(), false},
		{"flip the client's hello", clientHello, flipBit, true},
		{"flip the server's hello", serverHello, flipBit, true},
		{"replay a server's hello", serverHello, replayFirst(), false},
		{"drop the client's proof", clientProof, drop, true},
		{"flip the server's proof", serverProof, flipBit, true},
		{"flip requests", requestData, flipBit, true},
		{"flip replies", replyData, flipBit, true},
		{"drop requests", requestData, drop, true},
		{"drop replies", replyData, drop, true},
		{"repeat requests", requestData, sendTwice, false},
		{"replay a reply", replyData, replayFirst(), false},
		{"block further connections of a session", upgradeRequest, rewrite(`(?s)Upgrade: gocache\r\n(.*Gocache-Session)`, "$1"), false},
	}
}

func swapTunnel(header []byte) []byte {
	if bytes.Contains(header, []byte(";http")) {
		return rewrite(`;http`, "")(header)
	}
	return rewrite(`;tls=\w+`, "$0;http")(header)
}

// blockades are the attacks that prevent an upgrade.
var blockades = []attack{
	{name: "remove the Upgrade field", applies: upgradeRequest, change: rewrite(`Upgrade: gocache\r\n`, "")},
	{name: "answer 403", applies: upgradeReply, change: rewrite(`(?s).+`, "HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n")},
}

// exchange writes and reads keys of a member by each kind of connection, and returns the errors. No
// value may be altered, neither in a reply nor in the owner's store.
func (c *proxiedCluster) exchange(g getSetter, owner *proxiedMember, within time.Duration) (errs []error) {
	var mu sync.Mutex // guards errs
	inParallel(requestShapes, func(shape requestShape) {
		key := owner.newKey(owner.single, shape.keyPadding)
		err := c.setAndGet(g, key, shape.valueBytes, within)
		if _, held := hook.Of(owner.single).Held(key); held {
			stored, err := owner.single.Get(c.t.Context(), key)
			if err == nil && !bytes.Equal(stored.Data, markedValue(key, shape.valueBytes).Data) {
				c.t.Errorf("the owner has stored an altered value for %.40q", key)
			}
		}
		if err != nil {
			mu.Lock()
			defer mu.Unlock()
			errs = append(errs, err)
		}
	})
	return errs
}

// endure runs an attack against members and a client, and waits until the cluster works again.
func (c *proxiedCluster) endure(a attack) {
	c.t.Helper()
	c.t.Log(a.name)
	sender, owner := c.members[0], c.members[1]
	within := 20 * time.Millisecond // each retry costs a handshake
	if c.sim != nil && strings.HasPrefix(a.name, "drop") {
		within = 1600 * time.Millisecond // a handshake times out, which must not cause a fallback
	}
	client := c.client(owner, c.setting)
	c.setAlteration(a.alter)
	var asking sync.WaitGroup
	asking.Go(func() {
		defer client.Close()
		errs := c.exchange(clientGroup{client, owner.single.Name()}, owner, within)
		if a.refused && len(errs) < len(requestShapes) {
			c.t.Errorf("%s: only %d of a client's %d requests fail", a.name, len(errs), len(requestShapes))
		}
	})
	c.exchange(sender.single, owner, within)
	asking.Wait()
	waitFor(c.t, "traffic is altered", func() bool {
		if c.altered.Load() > 0 {
			return true
		}
		c.setAlteration(a.alter)
		c.exchange(sender.single, owner, 10*within)
		return c.altered.Load() > 0
	})
	c.setAlteration(nil)
	waitFor(c.t, "the cluster works again", func() bool { return c.exchange(sender.single, owner, time.Minute) == nil })
	c.agree()
	c.wantNothingVisible()
	c.forget()
}

func TestEncryptionRejectsTamperedData(t *testing.T) {
	// Only in simulated time is it certain that a request does not fail because the machine is
	// slow. Real sockets take other paths for reads and writes.
	for _, setup := range testenv.First(1, []proxiedSetup{
		{setting: node.EncryptionAuto},
		{setting: node.EncryptionAuto, static: true, loopback: true},
		{setting: node.EncryptionRequired, static: true, loopback: true},
	}) {
		setup.run(t, 2, func(t *testing.T, c *proxiedCluster) {
			for _, a := range attacks() {
				c.endure(a)
			}
			for _, m := range c.members {
				log := m.log.String()
				missesCorruption := c.sim != nil && !strings.Contains(log, logsCorruption)
				if missesCorruption || strings.Contains(log, logsUnencrypted) {
					t.Errorf("want %q and not %q in the log of %s:\n%s", logsCorruption, logsUnencrypted, m.name, log)
				}
			}
		})
	}
}

// This is the control: the flipped bits are those of a value.
func TestEncryptionOffAcceptsTamperedValue(t *testing.T) {
	proxiedSetup{setting: node.EncryptionOff}.run(t, 2, func(t *testing.T, c *proxiedCluster) {
		sender, owner := c.members[0], c.members[1]
		key := owner.newKey(owner.single, 0)
		c.store(owner.single, key, smallValue)
		c.setAlteration(attack{applies: replyData, change: flipBit}.alter)
		time.Sleep(time.Second)
		got, err := sender.single.Get(t.Context(), key)
		if err != nil || bytes.Equal(got.Data, markedValue(key, smallValue).Data) {
			t.Errorf("want an altered value, got the original or %v", err)
		}
	})
}

func TestEncryptionOffPassesBlockedUpgrades(t *testing.T) {
	for _, blockade := range blockades {
		proxiedSetup{setting: node.EncryptionOff}.run(t, 2, func(t *testing.T, c *proxiedCluster) {
			c.setAlteration(blockade.alter)
			time.Sleep(time.Second)
			c.check(errors.Join(c.exchange(c.members[0].single, c.members[1], time.Second)...))
			c.wantPlainHTTPToBeSigned(blockade)
		})
	}
}

func (c *proxiedCluster) wantPlainHTTPToBeSigned(blockade attack) {
	for _, toMember := range []bool{true, false} {
		flipValues := rewrite(valueMarker, strings.ToUpper(valueMarker))
		c.setAlteration(func(p piece) []byte {
			if !p.upgrade && p.toMember == toMember {
				return flipValues(p.data)
			}
			return blockade.alter(p)
		})
		owner := c.members[1]
		g := clientGroup{c.client(owner, node.EncryptionOff), owner.single.Name()}
		if errs := c.exchange(g, owner, time.Second); len(errs) < len(requestShapes) {
			c.t.Errorf("%s: altered plain HTTP fails only with %v", blockade.name, errs)
		}
	}
}

func TestEncryptionSendsNothingWithoutUpgrade(t *testing.T) {
	for _, setup := range []proxiedSetup{{}, {static: true}, {setting: node.EncryptionRequired, static: true}} {
		setup.run(t, 2, func(t *testing.T, c *proxiedCluster) {
			sender, owner := c.members[0], c.members[1]
			for _, blockade := range blockades {
				blockade.refused = true
				c.endure(blockade)
				c.storeLocally(sender, 1)

				if c.setting != node.EncryptionRequired {
					continue
				}
				// A client that would fall back learns of the refusal before it sends a key.
				c.setAlteration(blockade.alter)
				g := clientGroup{c.client(owner, node.EncryptionOff), owner.single.Name()}
				errs := c.exchange(g, owner, time.Second)
				if len(errs) < len(requestShapes) || !strings.Contains(fmt.Sprint(errs), "requires encryption") {
					t.Errorf("%s: a client with EncryptionOff fails with %v", blockade.name, errs)
				}
				c.wantNothingVisible()
				c.setAlteration(nil)
				time.Sleep(time.Second)
			}
			// The handoff must not fall back either.
			c.setAlteration(blockades[0].alter)
			_ = sender.Leave(t.Context()) // it may report that it has lost its entries
			c.wantNothingVisible()
			if !sender.hasLogged(logsRefusal, owner) {
				t.Errorf("the log does not name the member:\n%s", sender.log)
			}
		})
	}
}

// A flipped bit may block the upgrade, as in the name of the protocol.
func TestEncryptionHasNoDowngradeOnBitFlip(t *testing.T) {
	const longestHeader = 300
	proxiedSetup{setting: node.EncryptionAuto, static: true}.run(t, 1, func(t *testing.T, c *proxiedCluster) {
		m := c.members[0]
		for _, applies := range []func(piece) bool{upgradeRequest, upgradeReply} {
			for at := 0; at < longestHeader; at += 3 {
				flip := func(data []byte) []byte { return flipBitAt(data, at%len(data)) }
				c.setAlteration(attack{applies: applies, change: flip}.alter)
				c.forget()
				client := c.client(m, node.EncryptionAuto)
				_, _ = client.Get(t.Context(), m.single.Name(), keyMarker)
				if c.count(keyMarker) > 0 {
					t.Errorf("byte %d: the key is visible, and the client reports %v", at, hook.Of(client).Unencrypted())
				}
				client.Close()
			}
		}
	})
}

func TestEncryptionRejectsReplayedConnection(t *testing.T) {
	for _, static := range []bool{false, true} {
		proxiedSetup{static: static, loopback: true}.run(t, 2, func(t *testing.T, c *proxiedCluster) {
			sender, owner := c.members[0], c.members[1]
			client := c.client(owner, c.setting)
			var keys []string
			for _, shape := range requestShapes {
				key := owner.newKey(owner.single, shape.keyPadding)
				c.store(sender.single, key, shape.valueBytes)
				c.check(client.Set(t.Context(), owner.single.Name(), key, markedValue(key, shape.valueBytes)))
				mustSet(t, owner.single, key, "newer")
				keys = append(keys, key)
			}
			for _, conn := range c.recorded() {
				if conn.encrypted.Load() {
					c.replay(conn)
				}
			}
			mustGetAll(t, owner.single, keys, "newer")
		})
	}
}

// replay sends a member again what it got on a connection. The member must close the new one.
func (c *proxiedCluster) replay(recorded *proxiedConn) {
	conn, err := c.dial(c.t.Context(), "tcp", recorded.target)
	c.check(err)
	defer conn.Close()
	c.check(conn.SetDeadline(time.Now().Add(time.Minute)))
	sent := bufio.NewReader(strings.NewReader(recorded.sent.String()))
	header, err := readHTTPHeader(sent)
	c.check(err)
	c.check(second(conn.Write(header)))
	in := bufio.NewReader(conn)
	reply, err := readHTTPHeader(in)
	c.check(err)
	if !bytes.HasPrefix(reply, []byte("HTTP/1.1 101 ")) {
		return // the session that it joins has ended
	}
	_, _ = io.Copy(conn, sent) // the member may reset the connection
	if _, err := io.Copy(io.Discard, in); errors.Is(err, os.ErrDeadlineExceeded) {
		c.t.Error("the member keeps a replayed connection open")
	}
}

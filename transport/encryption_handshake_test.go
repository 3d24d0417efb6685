package transport_test

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/tlsfault"
	"github.com/p2pcache/p2pcache/transport"
	"github.com/p2pcache/p2pcache/transport/internal/auth"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

func TestAnAlteredUpgradeCarriesNoRequest(t *testing.T) {
	replace := func(old, with string) func(string) string {
		return func(head string) string { return strings.Replace(head, old, with, 1) }
	}
	keep := replace("", "")
	inject := func(head string) string { return head + string(appendSignal(nil, kindPing, 1)) }
	for name, change := range map[string]struct{ request, reply func(string) string }{
		"nothing":             {keep, keep},
		"no offer":            {replace(";tls=auto", ""), keep},
		"a weaker offer":      {replace(";tls=auto", ";tls=off"), keep},
		"no answer":           {keep, replace(";tls=on", "")},
		"another answer":      {keep, replace(";tls=on", ";tls=off")},
		"no proof":            {keep, replace("Gocache-Proof", "Gocache-Other")},
		"no process":          {replace("Gocache-Process", "Gocache-Other"), keep},
		"frames to a client":  {keep, inject},
		"frames to a server":  {inject, keep},
		"the kind of upgrade": {replace(";tls=auto", ";tls=auto;x"), keep},
	} {
		t.Run(name, func(t *testing.T) {
			addr, seen := serve(t, mirror(transport.EncryptionAuto)), new(transcript)
			relay := relayTo(t, listen(t), func(near net.Conn) {
				far := dialTCP(t, addr)
				io.WriteString(far, change.request(readHead(near)))
				io.WriteString(near, change.reply(readHead(far)))
				splice(tappedConn{near, seen}, far)
			})
			for way, exchange := range exchanges {
				c := connect(t, transport.ClientConfig{Addr: relay, Key: clusterKey, Process: 7})
				if err := exchange(within(t), c); (err == nil) != (name == "nothing") {
					t.Errorf("%s: got %v", way, err)
				}
			}
			if seen.count(marker) > 0 {
				t.Error("keys or values are visible")
			}
		})
	}
}

// TestTLSIsBoundToItsUpgrade has the right member answer the upgrade, and another one the TLS
// handshake. Both have the same key pair.
func TestTLSIsBoundToItsUpgrade(t *testing.T) {
	meant, other := mirror(transport.EncryptionAuto), mirror(transport.EncryptionAuto)
	meant.Member, other.Member = "meant", "other"
	meantAddr, otherAddr := serve(t, meant), serve(t, other)
	relay := relayTo(t, listen(t), func(near net.Conn) {
		request := readHead(near)
		toMeant, toOther := dialTCP(t, meantAddr), dialTCP(t, otherAddr)
		defer toMeant.Close()
		io.WriteString(toMeant, request)
		io.WriteString(toOther, strings.Replace(request, "meant", "other", 1))
		readHead(toOther)
		io.WriteString(near, readHead(toMeant))
		splice(near, toOther)
	})
	for way, exchange := range exchanges {
		c := connect(t, transport.ClientConfig{Addr: relay, Key: clusterKey, Member: "meant"})
		if err := exchange(within(t), c); err == nil || !strings.Contains(err.Error(), "TLS handshake") {
			t.Errorf("%s: got %v", way, err)
		}
	}
}

// TestOutsiderCannotFinishTLSHandshake skips the check of the server's proof.
func TestOutsiderCannotFinishTLSHandshake(t *testing.T) {
	addr := serve(t, mirror(transport.EncryptionAuto))
	for _, accepted := range [][]byte{clusterKey, []byte("another")} {
		conn := dialTCP(t, addr)
		defer conn.Close()
		h := auth.Handshake{Host: "x"}
		h.Offer(auth.Auto, false)
		io.WriteString(conn, h.Request(transport.Prefix, ""))
		reply, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			t.Fatal(err)
		}
		reply.Body.Close()
		h.Session, h.ServerNonce = reply.Header.Get(wire.HeaderSession), reply.Header.Get(wire.HeaderNonce)
		keys := auth.NewKeyring(nil)
		keys.Set(accepted, [][]byte{clusterKey})
		secure, _, err := h.Encrypt(conn, keys.Current(), auth.SideClient)
		if err == nil { // in TLS 1.3, a client learns of its refusal with the first read
			secure.Write(appendSignal(nil, kindPing, 1))
			_, _, err = readFrame(bufio.NewReader(secure))
		}
		if served := err == nil; served != bytes.Equal(accepted, clusterKey) {
			t.Errorf("with the key %q: got %v", accepted, err)
		}
	}
}

// flipping flips a bit in each large read or write while it is on.
type flipping struct {
	net.Conn
	reads, writes *atomic.Bool
}

// Read implements net.Conn.
func (c flipping) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 100 && c.reads.CompareAndSwap(true, false) {
		b[n-1] ^= 1
	}
	return n, err
}

// Write implements net.Conn.
func (c flipping) Write(b []byte) (int, error) {
	if len(b) > 100 && c.writes.CompareAndSwap(true, false) {
		b = bytes.Clone(b)
		b[len(b)-1] ^= 1
	}
	return c.Conn.Write(b)
}

func TestAnAlteredRecordIsLoggedAndItsRequestRepeated(t *testing.T) {
	var clientLog, serverLog transcript
	cfg := mirror(transport.EncryptionAuto)
	cfg.Logger = zerolog.New(&serverLog)
	c := connect(t, transport.ClientConfig{Addr: serve(t, cfg), Key: clusterKey, Logger: zerolog.New(&clientLog)})
	var reads, writes atomic.Bool
	c.DialWith(func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		return flipping{conn, &reads, &writes}, err
	})
	for _, flip := range []*atomic.Bool{new(atomic.Bool), &reads, &writes} {
		flip.Store(true)
		if err := getKey(within(t), c, strings.Repeat(marker, 100)); err != nil {
			t.Fatal(err)
		}
	}
	if byClient, byServer := clientLog.count("altered"), serverLog.count("altered"); byClient != 1 || byServer != 1 {
		t.Errorf("the client has logged %d altered connections and the server %d, want 1 each", byClient, byServer)
	}
}

// serverThatIgnoresOffers proves that it has the key, and ignores the offer. It reports the kind of
// the first frame on each connection.
func serverThatIgnoresOffers(t *testing.T) (addr string, firstFrames <-chan byte) {
	kinds := make(chan byte, 100)
	return relayTo(t, listen(t), func(conn net.Conn) {
		in := bufio.NewReader(conn)
		r, err := http.ReadRequest(in)
		if err != nil {
			return
		}
		h := auth.HandshakeOf(r)
		h.Session, h.ServerNonce = "session", "nonce"
		conn.Write(welcome(*h, string(clusterKey)))
		if kind, _, err := readFrame(in); err == nil {
			kinds <- kind
		}
	}), kinds
}

// TestAClientThatRefusesAMemberSendsNoProof matters because a proof on an unencrypted connection
// lets whoever holds that connection act as a member.
func TestAClientThatRefusesAMemberSendsNoProof(t *testing.T) {
	for name, test := range map[string]struct {
		cfg     transport.ClientConfig
		refuses bool
	}{
		"auto":               {refuses: true},
		"off":                {cfg: transport.ClientConfig{Encryption: transport.EncryptionOff}},
		"required":           {cfg: transport.ClientConfig{Encryption: transport.EncryptionRequired}, refuses: true},
		"contrary to gossip": {cfg: transport.ClientConfig{MemberEncrypts: true}, refuses: true},
	} {
		addr, firstFrames := serverThatIgnoresOffers(t)
		test.cfg.Addr, test.cfg.Key = addr, clusterKey
		c := connect(t, test.cfg)
		err := getKey(within(t), c, marker)
		if errors.Is(err, transport.ErrNotEncrypted) != test.refuses {
			t.Errorf("%s: got %v", name, err)
		}
		if kind := <-firstFrames; (kind == byte(wire.KindProof)) == test.refuses {
			t.Errorf("%s: the first frame is of kind %d", name, kind)
		}
		if cause := c.Unencrypted(); test.refuses && !strings.Contains(fmt.Sprint(cause), "ignored the offer") {
			t.Errorf("%s: Unencrypted returns %v", name, cause)
		}
	}
}

// TestRequiredGivesAClientWithoutEncryptionNoProof matters because such a client sends its first
// requests along with its own proof, before the server could refuse that.
func TestRequiredGivesAClientWithoutEncryptionNoProof(t *testing.T) {
	cfg := mirror(transport.EncryptionRequired)
	cfg.Token = "token"
	addr := serve(t, cfg)
	for name, test := range map[string]struct {
		line   string
		status string
	}{
		"a member":                {"Gocache-Member: p2pcache", "401"},
		"a remote client":         {"X-Forwarded-For: 10.0.0.1", "401"},
		"a client with the token": {"Authorization: Bearer token", "101"},
	} {
		conn := dialTCP(t, addr)
		h := auth.Handshake{Host: "x", ClientNonce: "nonce"}
		io.WriteString(conn, strings.Replace(h.Request(transport.Prefix, ""), "\r\n", "\r\n"+test.line+"\r\n", 1))
		if reply := readHead(conn); !strings.HasPrefix(reply, "HTTP/1.1 "+test.status) || strings.Contains(reply, wire.HeaderProof) {
			t.Errorf("%s got %q", name, reply)
		}
		conn.Close()
	}
	c := connect(t, transport.ClientConfig{Addr: addr, Token: "token"})
	if resp := must(t, c, transport.Request{Group: "g", Key: "k"}); resp.Code != transport.OK {
		t.Errorf("a client with the token got %v %s", resp.Code, resp.Text)
	}
	if resp := must(t, c, transport.Request{Group: "g", Key: "k", Peer: true}); resp.Code != transport.Unauthorized {
		t.Errorf("a client with the token, as a member, got %v", resp.Code)
	}
}

// leaving is a client that gives up instead of reading.
type leaving struct{ net.Conn }

// Read implements net.Conn.
func (leaving) Read([]byte) (int, error) { return 0, net.ErrClosed }

// TestAnAbandonedTLSHandshakeIsNoWarning matters because clients abandon connections that they do
// not need any more. One that begins TLS has accepted the server's proof.
func TestAnAbandonedTLSHandshakeIsNoWarning(t *testing.T) {
	for _, tunnel := range []bool{false, true} {
		var log transcript
		cfg := mirror(transport.EncryptionAuto)
		cfg.Logger = zerolog.New(&log).Level(zerolog.InfoLevel)
		conn := dialTCP(t, serve(t, cfg))
		defer conn.Close()
		h := auth.Handshake{Host: "x"}
		h.Offer(auth.Auto, tunnel)
		io.WriteString(conn, h.Request(transport.Prefix, ""))
		reply, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			t.Fatal(err)
		}
		reply.Body.Close()
		h.Session, h.ServerNonce = reply.Header.Get(wire.HeaderSession), reply.Header.Get(wire.HeaderNonce)
		h.Encrypt(leaving{conn}, auth.NewKeyring(clusterKey).Current(), auth.SideClient)
		conn.(*net.TCPConn).CloseWrite()
		io.Copy(io.Discard, conn) // the server logs before it closes
		if lines := log.count("\n"); lines > 0 {
			t.Errorf("tunnel %v: the log has %d lines", tunnel, lines)
		}
	}
}

func TestAnAbandonedTLSHandshakeDoesNotDelayShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, l := transport.NewServer(mirror(transport.EncryptionAuto)), newPipes()
		s.Start(l)
		defer s.Close()
		conn, _ := l.dial(t.Context(), "", "")
		defer conn.Close()
		h := auth.Handshake{Host: "x"}
		h.Offer(auth.Auto, false)
		io.WriteString(conn, h.Request(transport.Prefix, ""))
		readHead(conn)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := s.Shutdown(ctx); err != nil {
			t.Error(err)
		}
	})
}

// lateReader is a connection whose reads return late.
type lateReader struct{ net.Conn }

// Read implements net.Conn.
func (l lateReader) Read(b []byte) (int, error) {
	n, err := l.Conn.Read(b)
	time.Sleep(20 * time.Millisecond)
	return n, err
}

// TestEncryptionBlamesNoCertificateForARefusedKey has a client that is a step ahead in a rotation.
// Its first connection is slow, so those for large values get the alert before it. The request may
// also fail in a write, before the alert is read.
func TestEncryptionBlamesNoCertificateForARefusedKey(t *testing.T) {
	addr := serve(t, mirror(transport.EncryptionAuto))
	for way, exchange := range exchanges {
		c := connect(t, transport.ClientConfig{Addr: addr})
		c.SetKeys([]byte("next"), clusterKey)
		var dials atomic.Int32
		c.DialWith(func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, addr)
			if dials.Add(1) == 1 {
				return lateReader{conn}, err
			}
			return conn, err
		})
		err := exchange(within(t), c)
		if err == nil || strings.Contains(tlsfault.OfMember(err), "certificate") {
			t.Errorf("%s: got %v", way, err)
		}
	}
}

//go:build linux

package scenario

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/cluster"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/stranger"
)

// Limits of a node; see docs/reference.md, and minHeaderLimit in transport/internal/plainhttp.
const (
	maxKey     = 4 << 10
	maxValue   = 1 << 20 // an option of the scenario
	maxHeader  = 64 << 10
	maxKeys    = 1024    // of a list
	maxKeyList = 4 << 20 // bytes

	// headerMargin is the distance to the limit of headers, which is not exact.
	headerMargin = 8 << 10
	// keyOverhead is the size of a long key in a list, without the key itself.
	keyOverhead = 3
)

const (
	replyTimeout = 5 * time.Second
	// closeTimeout is the time within which a node must close the connection of a refused upload.
	// It reads on for some seconds, so that the client can read the reply.
	closeTimeout = 10 * time.Second

	noiseRounds = 200
	noiseBytes  = 1 << 10

	// moreMemory is how many MiB more a node may use after invalid requests.
	moreMemory = 64

	// unreadClients request large values, of which there are unreadValues, and do not read them.
	unreadClients = 200
	unreadValues  = 50
	// unreadMemory is how many MiB more a node may use for them. It is twice the limit of values in
	// transit, because of garbage.
	unreadMemory = 128
)

// clientFaults returns the scenarios in which clients, or programs that pretend to be members, do
// what they should not.
func clientFaults() []Scenario {
	return []Scenario{
		{Name: "hostile", About: "keys, values, headers and lists of keys at and beyond their limits, rejected uploads that continue or stall, invalid paths, and random bytes to every port: correct statuses, no panic, at most 64MiB more memory, and 128MiB for 200 clients that read nothing; no failed Gets",
			secret: true, manifest: true, options: fmt.Sprintf(",max-value=%d", maxValue), run: hostile},
		{Name: "strangers", About: "members with another secret or cluster name, forged and proxied requests, a server at a dead member's address, all connections taken, and thousands of packets: none is admitted, served or acknowledged; at most 50 log lines per second; a member joins meanwhile, and 70000 clients with the secret are served; no failed Gets",
			nodes: 3, secret: true, token: token, noOrigin: true, noOriginIdle: true, files: 2048, run: strangers},
		{Name: "memory", About: "a full member with the sizes of the Kubernetes manifest gets unsigned uploads, slow headers and readers, long gossip messages, requests for many large values, and handshakes, all at once: below its memory limit; no failed Gets; p99 at most 2 × the baseline",
			nodes: 3, secret: true, manifest: true, after: 20 * time.Second, steady: longSteady, prepare: fillGroups, run: memory},
		{Name: "authority", About: "a member joins with a certificate of another CA: it is not on the others' ring, and neither side serves a request of the other; no failed Gets; both sides log the cause",
			nodes: 3, tls: true, run: authority},
	}
}

func hostile(r *Run) error {
	n := r.randomNode()
	before, _, err := n.Resident()
	if err != nil {
		return err
	}
	r.fault("invalid requests and random bytes to %s", n.Name)
	r.none("limits not enforced", r.checkPutLimits(n)+r.checkHeaderLimit(n)+r.checkListLimits(n))
	r.checkRefusedUploads(n)
	r.checkInvalidPaths(n)
	r.sendNoise(n)
	r.runLoad()
	after, _, err := n.Resident()
	if err != nil {
		return err
	}
	r.atMost("memory growth (MiB)", float64(max(0, after-before)>>20), moreMemory)
	if err := r.checkUnread(n); err != nil {
		return err
	}
	return r.agree(15 * time.Second)
}

// wrongStatus returns 1 if a reply has another status than it should, and 0 otherwise. Without a
// reply, the status is 0.
func (r *Run) wrongStatus(got, want int, request string) int {
	if got == want {
		return 0
	}
	r.timeline.Complain("%.80s: status %d, want %d", request, got, want)
	return 1
}

// checkPutLimits sets keys and values of the largest size, and one byte more or less.
func (r *Run) checkPutLimits(n *cluster.Node) (wrong int) {
	for _, put := range []struct{ key, value, want int }{
		{maxKey - 1, 1, http.StatusNoContent}, {maxKey, 1, http.StatusNoContent}, {maxKey + 1, 1, http.StatusRequestEntityTooLarge},
		{1, maxValue - 1, http.StatusNoContent}, {1, maxValue, http.StatusNoContent}, {1, maxValue + 1, http.StatusRequestEntityTooLarge},
	} {
		status, _, _ := r.request(http.MethodPut, n.GroupURL(group)+strings.Repeat("x", put.key), nil, make([]byte, put.value))
		wrong += r.wrongStatus(status, put.want, fmt.Sprintf("a key of %d bytes and a value of %d", put.key, put.value))
	}
	return wrong
}

func (r *Run) checkHeaderLimit(n *cluster.Node) (wrong int) {
	for size, want := range map[int]int{maxHeader - headerMargin: http.StatusOK, maxHeader + headerMargin: http.StatusRequestHeaderFieldsTooLarge} {
		head := "GET /healthz HTTP/1.1\r\nHost: x\r\nConnection: close\r\nX-Filler: " + strings.Repeat("x", size) + "\r\n\r\n"
		status, _ := rawRequest(r.ctx, n.HTTPAddr(), head, nil)
		wrong += r.wrongStatus(status, want, fmt.Sprintf("a header of %d bytes", size))
	}
	return wrong
}

// checkListLimits requests many keys at once.
func (r *Run) checkListLimits(n *cluster.Node) (wrong int) {
	const longest = maxKeyList/maxKeys - keyOverhead // if all have the same length
	for _, list := range []struct{ keys, length, firstLength, want int }{
		{maxKeys, 8, 8, http.StatusOK}, {maxKeys + 1, 8, 8, http.StatusBadRequest}, {0, 8, 8, http.StatusBadRequest},
		{maxKeys, longest, longest, http.StatusOK}, {maxKeys, longest, longest + 1, http.StatusRequestEntityTooLarge},
	} {
		body := stranger.Keys(list.keys, func(i int) string {
			if i == 0 {
				return fmt.Sprintf("%0*d", list.firstLength, i)
			}
			return fmt.Sprintf("%0*d", list.length, i)
		})
		status, replies, _ := r.request(http.MethodPost, n.URL("/_gocache/"+group), nil, body)
		wrong += r.wrongStatus(status, list.want, fmt.Sprintf("a list of %d keys in %d bytes", list.keys, len(body)))
		if got := countFields(replies); status == http.StatusOK && got != list.keys {
			r.timeline.Complain("a list of %d keys got %d replies", list.keys, got)
			wrong++
		}
	}
	return wrong
}

// countFields counts the fields of a protobuf message. It returns -1 if the message is invalid.
func countFields(message []byte) (count int) {
	for len(message) > 0 {
		_, _, n := protowire.ConsumeField(message)
		if n < 0 {
			return -1
		}
		message = message[n:]
		count++
	}
	return count
}

// checkRefusedUploads sends uploads that the node must refuse after their header. The clients then
// send an endless body, or nothing more. The node must close the connection in both cases.
func (r *Run) checkRefusedUploads(n *cluster.Node) {
	const short, long, peer = "Content-Length: 100000\r\n", "Content-Length: 1000000000\r\n", "Gocache-Hop: 1\r\n"
	forged := fmt.Sprintf("Gocache-Auth: %d stranger 1 %s\r\n", time.Now().UnixMilli(), strings.Repeat("0", 64))
	var wrong, open atomic.Int64
	var clients sync.WaitGroup
	for _, upload := range []struct {
		what, group, header string
		want                int
	}{
		{"too large", group, long, http.StatusRequestEntityTooLarge},
		{"for an unknown group", "unknown", long, http.StatusNotFound},
		{"unsigned", group, peer + long, http.StatusUnauthorized},
		{"unsigned and short", group, peer + short, http.StatusUnauthorized},
		{"forged and short", group, peer + forged + short, http.StatusUnauthorized},
	} {
		for what, body := range map[string]io.Reader{"continues": zeros{}, "stalls": nil} {
			if body == nil && strings.HasPrefix(upload.what, "forged") {
				continue // the node needs the body to check the signature
			}
			clients.Go(func() {
				what := fmt.Sprintf("an upload that is %s and %s", upload.what, what)
				head := fmt.Sprintf("PUT /_gocache/%s/refused HTTP/1.1\r\nHost: x\r\n%s\r\n", upload.group, upload.header)
				status, closed := rawRequest(r.ctx, n.HTTPAddr(), head, body)
				wrong.Add(int64(r.wrongStatus(status, upload.want, what)))
				if !closed {
					r.timeline.Complain("%s is still open after %v", what, closeTimeout)
					open.Add(1)
				}
			})
		}
	}
	clients.Wait()
	r.none("rejected uploads with a wrong status", int(wrong.Load()))
	r.none("connections left open", int(open.Load()))
}

// zeros is an endless body, which a slow client sends.
type zeros struct{}

// Read implements io.Reader.
func (zeros) Read(b []byte) (int, error) {
	time.Sleep(10 * time.Millisecond)
	clear(b)
	return len(b), nil
}

func (r *Run) checkInvalidPaths(n *cluster.Node) {
	failed := 0
	for _, path := range []string{
		"/_gocache/chaos/../../etc/passwd", "/_gocache/chaos//", "/_gocache//k1", "/_gocache/chaos/%00", "/_gocache/chaos/%",
		"/_gocache/chaos/%zz", "/_gocache/chaos/%2e%2e%2f", "/_gocache/chaos/\xff\xfe", "*", "http://other/_gocache/chaos/k1",
		"/_gocache/chaos/" + strings.Repeat("a", 70000), "/_gocache/" + strings.Repeat("/", 1000), "//_gocache/chaos/k1", "",
		"/_gocache/chaos?x=1", "/_gocache/unknown/k1", "/_gocache/chaos/k1#x", "/_gocache/chaos/k1 HTTP/9.9",
	} {
		head := fmt.Sprintf("GET %s HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n", path)
		if status, _ := rawRequest(r.ctx, n.HTTPAddr(), head, nil); status >= 500 {
			r.timeline.Complain("%.60q: status %d", path, status)
			failed++
		}
	}
	r.none("invalid paths with a 5xx response", failed)
}

// rawRequest sends a request whose head http.Client would refuse or change. If there is a body, it
// sends that until the node closes the connection. It returns the status, or 0 if there is no
// reply, and whether the node has closed the connection in time.
func rawRequest(ctx context.Context, addr, head string, body io.Reader) (status int, closed bool) {
	conn, err := (&net.Dialer{Timeout: replyTimeout}).DialContext(ctx, "tcp", addr)
	if err != nil {
		return 0, true
	}
	var sender sync.WaitGroup
	defer sender.Wait()
	defer conn.Close()
	sender.Go(func() {
		if _, err := io.WriteString(conn, head); err == nil && body != nil {
			_, _ = io.Copy(conn, body) // ends with the connection
		}
	})
	_ = conn.SetReadDeadline(time.Now().Add(replyTimeout))
	in := bufio.NewReader(conn)
	if reply, err := http.ReadResponse(in, nil); err == nil {
		reply.Body.Close()
		status = reply.StatusCode
	}
	_ = conn.SetReadDeadline(time.Now().Add(closeTimeout))
	_, err = io.Copy(io.Discard, in)
	return status, !errors.Is(err, os.ErrDeadlineExceeded)
}

// sendNoise sends random bytes to both ports. Some follow a valid beginning.
func (r *Run) sendNoise(n *cluster.Node) {
	starts := []string{"", "GET ", "GET /_gocache/ HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: gocache\r\n\r\n", "\x00\x00\xff\xff", "\xf4"}
	for i := range noiseRounds {
		noise := []byte(starts[i%len(starts)])
		for range noiseBytes {
			noise = append(noise, byte(r.random.Uint32()))
		}
		for _, to := range [][2]string{{"tcp", n.HTTPAddr()}, {"tcp", n.GossipAddr()}, {"udp", n.GossipAddr()}} {
			conn, err := (&net.Dialer{Timeout: replyTimeout}).DialContext(r.ctx, to[0], to[1])
			if err == nil {
				_, _ = conn.Write(noise) // the node may close the connection first
				conn.Close()
			}
		}
	}
}

// checkUnread lets many clients request large values and read nothing.
func (r *Run) checkUnread(n *cluster.Node) error {
	for i := range unreadValues {
		if err := r.put(n.GroupURL(group)+stranger.LargeKey(i), make([]byte, maxValue)); err != nil {
			return err
		}
	}
	before, _, err := n.Resident()
	if err != nil {
		return err
	}
	r.fault("%d clients of %s read nothing", unreadClients, n.Name)
	ctx, cancel := context.WithCancel(r.ctx)
	clients, target := stranger.Unread(unreadClients), r.strangerTarget(n)
	target.Values = unreadValues
	var running sync.WaitGroup
	running.Go(func() { clients.Run(ctx, target, nil) })
	most := before
	for end := time.Now().Add(r.Duration); time.Now().Before(end) && err == nil && r.ctx.Err() == nil; r.sleep(memoryPause) {
		var now int64
		now, _, err = n.Resident()
		most = max(most, now)
	}
	cancel()
	running.Wait()
	if opened := clients.Opened(); err == nil && opened < unreadClients {
		err = fmt.Errorf("only %d clients of %d could connect", opened, unreadClients)
	}
	r.atMost("memory growth with clients that do not read (MiB)", float64((most-before)>>20), unreadMemory)
	return err
}

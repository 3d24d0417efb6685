package bench

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"slices"
	"testing"
	"time"
)

const (
	pipelineLength  = 2000 // commands
	pipelineMembers = 3
	pipelineTimeout = time.Minute
)

// BenchmarkPipeline sends 2,000 sets with noreply on one connection, and then a get for each key,
// to one member of a cluster and to memcached. The values have 100 B. In each turn, a server gets
// one pipeline of each kind, with new keys. So no member has a copy of them.
func BenchmarkPipeline(b *testing.B) {
	defer stopSystems()
	address, _ := startFirst(b, startMemcached)
	theirs := newPipelines(b, address)
	ours := newPipelines(b, startMemcachedCluster(b, pipelineMembers))
	for _, p := range []*pipelines{ours, theirs} {
		p.run(b) // opens the connections between the members
		clear(p.took)
	}
	for range turns() {
		ours.run(b)
		theirs.run(b)
	}
	for _, command := range []string{"set", "get"} {
		b.Run("command="+command, func(b *testing.B) {
			our, their := medianTime(ours.took[command]), medianTime(theirs.took[command])
			reportFor(b, p2pcache, map[string]float64{"ns/pipeline": our})
			reportFor(b, "memcached", map[string]float64{"ns/pipeline": their})
		})
	}
}

// pipelines is a client of one server.
type pipelines struct {
	// The gets have a connection of their own, so that they do not wait for the sets. They would
	// miss a key whose set is still running after the reply that ends the sets.
	setter, getter net.Conn

	keys int                        // that have been set
	took map[string][]time.Duration // by command
}

func newPipelines(b *testing.B, address string) *pipelines {
	dial := func() net.Conn {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { conn.Close() })
		return conn
	}
	return &pipelines{setter: dial(), getter: dial(), took: map[string][]time.Duration{}}
}

// run sets new keys and gets them. The replies to the gets show that each set has been stored.
func (p *pipelines) run(b *testing.B) {
	var sets, gets, values []byte
	for _, key := range keyNames(p.keys, pipelineLength) {
		value := fmt.Sprintf("%*s", smallLength, key)
		sets = fmt.Appendf(sets, "set %s 0 0 %d noreply\r\n%s\r\n", key, len(value), value)
		gets = fmt.Appendf(gets, "get %s\r\n", key)
		values = fmt.Appendf(values, "VALUE %s 0 %d\r\n%s\r\nEND\r\n", key, len(value), value)
	}
	p.keys += pipelineLength
	p.measure(b, "set", p.setter, append(sets, "mn\r\n"...), []byte("MN\r\n"))
	p.measure(b, "get", p.getter, gets, values)
}

func (p *pipelines) measure(b *testing.B, command string, conn net.Conn, requests, want []byte) {
	began := time.Now()
	_ = conn.SetDeadline(began.Add(pipelineTimeout)) // if this fails, so does the write
	// A server stops reading if nobody reads its replies.
	written := make(chan error, 1)
	go func() {
		_, err := conn.Write(requests)
		written <- err
	}()
	err := expect(conn, want)
	if err == nil {
		err = <-written
	}
	if err != nil {
		b.Fatalf("pipelined %ss at %s: %v", command, conn.RemoteAddr(), err)
	}
	p.took[command] = append(p.took[command], time.Since(began))
}

// expect reads replies. It returns an error as soon as they differ from want.
func expect(replies io.Reader, want []byte) error {
	buffer := make([]byte, min(len(want), 64<<10))
	for len(want) > 0 {
		n, err := replies.Read(buffer[:min(len(want), len(buffer))])
		if got := buffer[:n]; !bytes.HasPrefix(want, got) {
			for got[0] == want[0] {
				got, want = got[1:], want[1:]
			}
			return fmt.Errorf("the replies go on with %.80q, want %.80q", got, want)
		}
		if want = want[n:]; err != nil && len(want) > 0 {
			return err
		}
	}
	return nil
}

// medianTime is in nanoseconds.
func medianTime(times []time.Duration) float64 {
	times = slices.Sorted(slices.Values(times))
	return float64(times[(len(times)-1)/2]+times[len(times)/2]) / 2
}

func TestAPipelineWithAMissingValueIsNotMeasured(t *testing.T) {
	const want = "VALUE a 0 1\r\n1\r\nEND\r\nVALUE b 0 1\r\n2\r\nEND\r\n"
	for replies, right := range map[string]bool{
		want: true, want[:len(want)/2]: false, want[:len(want)/2] + "END\r\n": false,
	} {
		if err := expect(bytes.NewBufferString(replies), []byte(want)); (err == nil) != right {
			t.Errorf("%q: %v", replies, err)
		}
	}
}

package memcached_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/certstest"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/memcached"
	"github.com/p2pcache/p2pcache/internal/testenv"
)

const waitTimeout = 10 * time.Second

// start serves a cache on a free port until the test ends.
func start(t testing.TB, cfg memcached.Config) (s *memcached.Server, addr string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	if cfg.Cache == nil {
		cfg.Cache = newCache()
	}
	cfg.Log = zerolog.New(zerolog.NewTestWriter(t))
	s = memcached.New(cfg)
	done := make(chan struct{})
	go func() {
		defer close(done)
		s.Serve(l)
	}()
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
		defer cancel()
		s.Shutdown(ctx)
		<-done
	})
	return s, l.Addr().String()
}

// client is a connection to a server.
type client struct {
	t testing.TB
	net.Conn
	replies *bufio.Reader
}

func dial(t testing.TB, addr string) *client {
	t.Helper()
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(waitTimeout))
	return &client{t, conn, bufio.NewReader(conn)}
}

// wants sends text and requires this reply.
func (c *client) wants(text, want string) {
	c.t.Helper()
	if text != "" { // on a pipe, even an empty write waits for the reader
		io.WriteString(c, text)
	}
	got := make([]byte, len(want))
	if n, err := io.ReadFull(c.replies, got); string(got) != want {
		c.t.Fatalf("%.200q was answered with %.200q, want %.200q (%v)", text, got[:n], want, err)
	}
}

// secondsLeft matches the flag t of an item that expires.
var secondsLeft = regexp.MustCompile(` t\d+`)

func TestEachCommandIsAnsweredAsByMemcached(t *testing.T) {
	_, addr := start(t, memcached.Config{})
	ours, theirs := dial(t, addr), startOriginal(t)
	for line := range strings.SplitSeq(strings.TrimSpace(conversation), "\n") {
		line, differs := strings.CutPrefix(line, "!")
		command, reply, _ := strings.Cut(line, " -> ")
		lines := strings.NewReplacer(" | ", "\r\n")
		want := lines.Replace(reply)
		if want != "" {
			want += "\r\n"
		}
		if got := ours.ask(lines.Replace(command)); got != want {
			t.Errorf("%q was answered with %q, want %q", command, got, want)
		}
		// memcached's clock may tick between two commands.
		got := theirs.ask(lines.Replace(command))
		if (secondsLeft.ReplaceAllString(got, " t") != secondsLeft.ReplaceAllString(want, " t")) != differs {
			t.Errorf("memcached answers %q with %q; ours is %q", command, got, want)
		}
	}
}

// ask sends a command and returns the reply. The end of the reply is that to a further command.
func (c *client) ask(command string) (reply string) {
	c.t.Helper()
	io.WriteString(c, command+"\r\nmn\r\n")
	for {
		line, err := c.replies.ReadString('\n')
		if err != nil {
			c.t.Fatalf("%q: %q, %v", command, reply+line, err)
		}
		if line == "MN\r\n" {
			return reply
		}
		reply += line
	}
}

// startOriginal starts memcached, and connects to it.
func startOriginal(t *testing.T) *client {
	t.Helper()
	socket := filepath.Join(t.TempDir(), "socket")
	cmd := exec.CommandContext(t.Context(), testenv.Program(t, "memcached", "memcached"), "-s", socket, "-u", "root")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() })
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(waitTimeout); ; <-tick.C {
		conn, err := net.Dial("unix", socket)
		if err == nil {
			t.Cleanup(func() { conn.Close() })
			conn.SetDeadline(time.Now().Add(waitTimeout))
			return &client{t, conn, bufio.NewReader(conn)}
		}
		if time.Now().After(deadline) {
			t.Fatal(err)
		}
	}
}

// conversation has commands and the replies to them. Where there is a !, memcached replies
// something else.

const conversation = `
set a 5 0 1 | x -> STORED
get a -> VALUE a 5 1 | x | END
gets a -> VALUE a 5 1 1 | x | END
get b -> END
get a b a -> VALUE a 5 1 | x | VALUE a 5 1 | x | END
add a 0 0 1 | y -> NOT_STORED
add b 0 0 1 | y -> STORED
replace c 0 0 1 | y -> NOT_STORED
append a 0 0 1 | y -> STORED
prepend a 0 0 1 | w -> STORED
get a -> VALUE a 5 3 | wxy | END
append c 0 0 1 | y -> NOT_STORED
gets a -> VALUE a 5 3 4 | wxy | END
cas a 0 0 1 3 | z -> EXISTS
cas a 0 0 1 4 | z -> STORED
cas c 0 0 1 4 | z -> NOT_FOUND
cas a 0 0 1 0 | z -> EXISTS
set n 0 0 1 | 9 -> STORED
incr n 1 -> 10
decr n 3 -> 7
decr n 30 -> 0
incr c 1 -> NOT_FOUND
incr a 1 -> CLIENT_ERROR cannot increment or decrement non-numeric value
incr n x -> CLIENT_ERROR invalid numeric delta argument
touch a 100 -> TOUCHED
touch c 100 -> NOT_FOUND
touch a x -> CLIENT_ERROR invalid exptime argument
gat 50 a c -> VALUE a 0 1 | z | END
delete a -> DELETED
delete a -> NOT_FOUND
delete a 1 -> CLIENT_ERROR bad command line format.  Usage: delete <key> [noreply]
set e 0 -1 1 | x -> STORED
get e -> END
set e 0 4294967295 1 | x -> STORED
get e -> END
set e 0 0 1 | x -> STORED
touch e -1 -> TOUCHED
get e -> END
add e 0 -1 1 | x -> STORED
get e -> END
add b 0 -1 1 | x -> NOT_STORED
get b -> VALUE b 0 1 | y | END
set e 0 1 1 noreply | x -> 
delete e noreply -> 
set noreply 0 0 1 | x -> STORED
delete noreply -> DELETED
delete noreply noreply -> 
!set a b 0 0 1 | x -> CLIENT_ERROR bad command line format
!cas a b 0 0 1 4 | x -> CLIENT_ERROR bad command line format
!set  0 0 1 | x -> CLIENT_ERROR bad command line format
!set a b 0 0 1 noreply | x -> 
!set a x 0 1 | x -> CLIENT_ERROR bad command line format
get -> ERROR
nonsense -> ERROR
 -> ERROR
verbosity 1 -> OK
!ms a 1 c T60 F5 k Oabc | x -> HD c13 ka Oabc
mg a -> HD
mg a v -> VA 1 | x
mg a s v t f k Oq -> VA 1 s1 t60 f5 ka Oq | x
!mg YQ== b k v -> VA 1 kYQ== b | x
mg zz -> EN
mg zz q -> 
mg zz k Oa -> EN kzz Oa
mg a N30 v -> VA 1 | x
!mg a E1 -> CLIENT_ERROR flag E is not supported
mg a ! -> CLIENT_ERROR invalid flag
mg a v v -> CLIENT_ERROR duplicate flag
ms a 1 q | y -> 
ms a 1 ME k | y -> NS ka
ms a 1 MA | z -> HD
ms a 1 MP | w -> HD
mg a v -> VA 3 | wyz
ms a 1 MX | z -> CLIENT_ERROR invalid mode for ms M token
ms a 1 C1 k | w -> EX ka
ms zz 1 C1 k | w -> NF kzz
ms zz 1 MR | w -> NS
md a C1 -> EX
md a q -> 
md a q -> NF
ma m -> NF
ma m N0 J13 v -> VA 2 | 13
ma m D5 v t -> VA 2 t-1 | 18
ma m MD T30 v t -> VA 2 t30 | 17
ma m q -> 
me zz -> EN
ma past N-1 J7 v -> VA 1 | 7
mg past -> EN
mg new N30 v -> VA 0 W | 
mg new N30 v -> VA 0 Z | 
ms new 1 T100 | x -> HD
mg new R5 v -> VA 1 | x
mg new R300 v -> VA 1 W | x
mg new R300 v -> VA 1 Z | x
ms o 1 T25 | x -> HD
mg o T300 R30 -> HD
mg o t T25 -> HD t300
mg o T25 R25 -> HD
mg o v R30 T300 -> VA 1 W | x
ms o 1 | x -> HD
mg o T100 t -> HD t100
mg o v C1 -> VA 1 | x
mg o v F1 I D2 J3 MS -> VA 1 | x
mg o Cx -> CLIENT_ERROR bad token in command line format
ms o 1 Rx | y -> CLIENT_ERROR bad token in command line format
mg o S1 -> CLIENT_ERROR invalid flag
ms o 1 ME C1 c v t | y -> NS c0
ms o 1 C0 | x -> EX
ms o 1 MA C0 f | y -> HD
ms zz 1 MA C1 | y -> NS
ms added 1 ME C1 | x -> HD
md o C0 -> EX
mg o t T-1 v -> VA 2 t100 | xy
md o v t c -> NF
mg o1 t N30 -> HD t-1 W
mg o2 N30 t T60 -> HD t30 W
mg o2 t N1 -> HD t60 Z
mg o3 T60 t N30 -> HD t60 W
ma o4 T60 N30 t v -> VA 1 t30 | 0
ma o4 t T60 N30 C0 s f v -> VA 1 t30 | 1
ma o4 t -> HD t60
ma o5 t N30 -> HD t-1
ma o6 N30 C1 v -> VA 1 | 0
ma o6 N30 C1 v -> EX
me zz v -> EN
!ms tail 1 MA N30 | x -> HD
!mg tail v -> VA 1 | x
flush_all 1000 -> OK
flush_all x -> CLIENT_ERROR invalid exptime argument
append b 0 -1 1 | z -> STORED
gat -1 b -> VALUE b 0 2 | yz | END
get b -> END
flush_all -> OK
get m -> END
`

func TestAConditionalGetOmitsAValueThatTheClientHas(t *testing.T) {
	_, addr := start(t, memcached.Config{})
	c := dial(t, addr)
	c.wants("ms a 1 c\r\nx\r\n", "HD c1\r\n")
	c.wants("mg a v C1 s\r\n", "HD s1\r\n")
	c.wants("mg a v C0\r\n", "VA 1\r\nx\r\n")
	c.wants("ms a 1\r\ny\r\nmg a v C1\r\n", "HD\r\nVA 1\r\ny\r\n")
}

// A second reply to one command would make each later call get the reply to the one before.
func TestACommandWithAnUnknownEndGetsOneReply(t *testing.T) {
	const badFormat = "CLIENT_ERROR bad command line format\r\n"
	for sent, want := range map[string]string{
		"set a 0 0 x\r\nvalue\r\n":         badFormat,
		"set a\nb 0 0 5\r\nvalue\r\n":      badFormat,
		"set a x 0 2\r\nvalue\r\n":         badFormat,
		"set a 0 0 3\r\nvalue\r\n":         "CLIENT_ERROR bad data chunk\r\n",
		"set a 0 0 3 noreply\r\nvalue\r\n": "",
		"set a 0 0 4\r\néé\r\n\r\n":        "STORED\r\n",
		"ms a b 5\r\nvalue\r\n":            badFormat,
		"ms a 1 5\r\nvalue\r\n":            "CLIENT_ERROR invalid flag\r\n",
		"get a\n\r\n":                      "END\r\n",
		"get a\r\nb\r\n":                   "END\r\n",
		"incr a\nb 1\r\n":                  "ERROR\r\n",
	} {
		if got := converse(t, strings.NewReader(sent+"version\r\n")); got != want {
			t.Errorf("%q was answered with %q, want %q and the end of the connection", sent, got, want)
		}
	}
	_, addr := start(t, memcached.Config{})
	c := dial(t, addr)
	c.wants("get a\r\n", "END\r\n")
	c.wants("config get cluster\r\n", "ERROR\r\n") // a command of its own
	c.wants("mn\r\n", "MN\r\n")
}

func TestAnEndlessLineIsRefused(t *testing.T) {
	_, addr := start(t, memcached.Config{})
	c := dial(t, addr)
	go io.WriteString(c, "get "+strings.Repeat("a", 2<<20))
	if got, _ := io.ReadAll(c); string(got) != "CLIENT_ERROR line too long\r\n" && len(got) > 0 { // a reset may overtake the reply
		t.Errorf("%q", got)
	}
	dial(t, addr).wants("mn\r\n", "MN\r\n")
}

func TestDisconnectMidValueLeaksNothing(t *testing.T) {
	_, addr := start(t, memcached.Config{MaxValueBytes: 1 << 20, MaxArriving: 1 << 20})
	for range 10 {
		c := dial(t, addr)
		io.WriteString(c, "set a 0 0 1000000\r\nabc")
		c.Close()
	}
	value := strings.Repeat("x", 1_000_000)
	deadline := time.Now().Add(waitTimeout)
	for {
		c := dial(t, addr)
		io.WriteString(c, "set a 0 0 1000000\r\n"+value+"\r\n")
		reply, err := c.replies.ReadString('\n')
		switch {
		case reply == "STORED\r\n":
			c.wants("get a\r\n", "VALUE a 0 1000000\r\n"+value+"\r\nEND\r\n")
			return
		case reply != "SERVER_ERROR out of memory storing object\r\n" || time.Now().After(deadline):
			t.Fatalf("%q, %v", reply, err)
		}
	}
}

func TestValuesOfAllBytesAndManyLengthsComeBack(t *testing.T) {
	_, addr := start(t, memcached.Config{})
	c := dial(t, addr)
	for _, length := range []int{0, 1, 250, 16 << 10, 16<<10 - 1, 100_000, 1 << 20} {
		value := make([]byte, length)
		for i := range value {
			value[i] = byte(i * 7)
		}
		line := fmt.Sprintf("4294967295 %d\r\n%s\r\n", length, value)
		c.wants(fmt.Sprintf("set a 4294967295 0 %d\r\n%s\r\n", length, value), "STORED\r\n")
		c.wants("get a b a\r\n", "VALUE a "+line+"VALUE a "+line+"END\r\n")
	}
}

func TestTenThousandPipelinedCommandsAreAnsweredInOrder(t *testing.T) {
	_, addr := start(t, memcached.Config{})
	c := dial(t, addr)
	var sent, want strings.Builder
	for i := range 10_000 {
		fmt.Fprintf(&sent, "set k%d 0 0 5\r\n%05d\r\nget k%d\r\n", i, i, i)
		fmt.Fprintf(&want, "STORED\r\nVALUE k%d 0 5\r\n%05d\r\nEND\r\n", i, i)
	}
	go io.WriteString(c, sent.String())
	c.wants("", want.String())
}

func TestOtherProtocolsAreRefusedInALine(t *testing.T) {
	_, addr := start(t, memcached.Config{})
	for begin, want := range map[string]string{
		"\x16\x03\x01": "TLS", "POST / HTTP/1.1\r\n": "received HTTP",
	} {
		c := dial(t, addr)
		io.WriteString(c, begin)
		got, err := io.ReadAll(c)
		if line := string(got); !strings.HasPrefix(line, "CLIENT_ERROR ") || !strings.Contains(line, want) || strings.Count(line, "\n") != 1 {
			t.Errorf("%q was answered with %q, %v, want a line that names %s", begin, got, err, want)
		}
	}
}

func TestAHitAllocatesNothing(t *testing.T) {
	testenv.SkipUnderRace(t, "it counts allocations")
	_, addr := start(t, memcached.Config{})
	c := dial(t, addr)
	const hits = 1000
	gets, want := strings.Repeat("get a\r\n", hits), strings.Repeat("VALUE a 0 1\r\nx\r\nEND\r\n", hits)
	c.wants("set a 0 0 1\r\nx\r\n", "STORED\r\n")
	got := make([]byte, len(want))
	allocs := testing.AllocsPerRun(100, func() {
		io.WriteString(c, gets)
		io.ReadFull(c.replies, got)
	})
	if string(got) != want || allocs > hits/10 {
		t.Errorf("%v allocations for %d hits", allocs, hits)
	}
}

func TestTLSAndPlainClientsShareAPort(t *testing.T) {
	authority := certstest.NewAuthority(t)
	files := authority.Issue(t, t.TempDir(), 2)
	config, err := files.Config()
	if err != nil {
		t.Fatal(err)
	}
	for _, plainToo := range []bool{true, false} {
		_, addr := start(t, memcached.Config{TLS: config, AllowPlain: plainToo})
		secure, err := tls.Dial("tcp", addr, config)
		if err != nil {
			t.Fatal(err)
		}
		c := &client{t, secure, bufio.NewReader(secure)}
		c.wants("set a 0 0 1\r\nx\r\nget a\r\n", "STORED\r\nVALUE a 0 1\r\nx\r\nEND\r\n")
		secure.Close()
		want := "MN\r\n"
		if !plainToo {
			want = "CLIENT_ERROR this port requires TLS; enable TLS in the client\r\n"
		}
		dial(t, addr).wants("mn\r\n", want)
	}
}

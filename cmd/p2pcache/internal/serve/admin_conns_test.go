package serve_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/serve"
)

func TestIdleConnectionsOfOperatorsMakeRoomForNewOnes(t *testing.T) {
	busy, release := make(chan struct{}), make(chan struct{})
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/busy" {
			close(busy)
			<-release
		}
	}))
	var log strings.Builder
	s.Config.ConnState = serve.NoteAdminConns(3, zerolog.New(&log))
	s.Start()
	defer s.Close()
	dial := func(text string) net.Conn {
		conn, err := net.Dial("tcp", s.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		conn.SetDeadline(time.Now().Add(time.Minute))
		io.WriteString(conn, text)
		return conn
	}
	first := dial("GET /busy HTTP/1.1\r\nHost: x\r\n\r\n")
	<-busy
	idle := dial("")
	for range 5 {
		dial("")
	}
	if n, err := idle.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("an idle connection is still open: read %d bytes, %v", n, err)
	}
	close(release)
	var status string
	if _, err := fmt.Fscanf(first, "HTTP/1.1 %s", &status); err != nil || status != "200" {
		t.Errorf("the busy connection got %q, %v", status, err)
	}
	s.Close() // nothing writes the log after that
	if !strings.Contains(log.String(), "too many connections to --admin") || !strings.Contains(log.String(), "ulimit -n") {
		t.Errorf("the log does not say what to raise: %s", &log)
	}
}

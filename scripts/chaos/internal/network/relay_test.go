//go:build linux

package network_test

import (
	"bytes"
	"io"
	"net"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/network"
)

func TestARelayDelaysBothDirectionsAndPassesOnTheEnd(t *testing.T) {
	const delay = 50 * time.Millisecond
	echo, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer echo.Close()
	go func() {
		if conn, err := echo.Accept(); err == nil {
			io.Copy(conn, conn)
			conn.Close()
		}
	}()
	relay, err := network.NewRelay("127.0.0.1:0", echo.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer relay.Close()
	relay.SetDelay(delay)
	conn, err := net.Dial("tcp", relay.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	sent, began := bytes.Repeat([]byte("0123456789"), 20000), time.Now()
	go func() {
		conn.Write(sent)
		conn.(*net.TCPConn).CloseWrite()
	}()
	got, err := io.ReadAll(conn)
	if took := time.Since(began); err != nil || !bytes.Equal(got, sent) || took < 2*delay {
		t.Errorf("%d of %d bytes came back after %v: %v", len(got), len(sent), took, err)
	}
}

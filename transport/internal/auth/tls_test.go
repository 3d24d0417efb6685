package auth

import (
	"encoding/hex"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
)

// TestTheKeyPairAndTheBindingAreFixed pins what members of different releases must compute alike.
func TestTheKeyPairAndTheBindingAreFixed(t *testing.T) {
	private, err := keyPair([]byte("key"))
	if err != nil {
		t.Fatal(err)
	}
	public, err := private.PublicKey.Bytes()
	if err != nil {
		t.Fatal(err)
	}
	const wantKey = "04c67e75a108607340b7e9e7bd50ba9c20123f056f65ab5a8c4cf77aea96549f57" +
		"d3e9e5dcbfb47b9bc9289bfe263eeb440b956ba1a1cd0386210ebb0c975ca710"
	if got := hex.EncodeToString(public); got != wantKey {
		t.Errorf("the public key is %s, want %s", got, wantKey)
	}
	h := Handshake{Host: "host:1", Member: "b", Process: 7, Session: "S", ClientNonce: "C;tls=auto", ServerNonce: "N;tls=on"}
	const wantBinding = "gocache/cfb41c1ee39c5fc40b5e337ec6a4c3563f1a7dadc012f9a8d2570df1df1a2136"
	if got := h.binding(); got != wantBinding {
		t.Errorf("the binding is %s, want %s", got, wantBinding)
	}
}

func TestIsHangUpDoesNotDependOnHowAResetIsWrapped(t *testing.T) {
	ofSocket := &net.OpError{Op: "write", Err: os.NewSyscallError("write", syscall.ECONNRESET)}
	for err, want := range map[error]bool{
		ofSocket:                           true,
		syscall.ECONNRESET:                 true, // as from a simulated network
		HandshakeError(syscall.ECONNRESET): true,
		io.EOF:                             true,
		os.ErrDeadlineExceeded:             false,
		ErrBadAuth:                         false,
	} {
		if got := IsHangUp(err); got != want {
			t.Errorf("IsHangUp(%v) = %v, want %v", err, got, want)
		}
	}
}

package auth

import (
	"crypto/ed25519"
	"encoding/hex"
	"testing"
)

// TestTheKeyPairAndTheBindingAreFixed pins what members of different releases must compute alike.
func TestTheKeyPairAndTheBindingAreFixed(t *testing.T) {
	private, err := keyPair([]byte("key"))
	if err != nil {
		t.Fatal(err)
	}
	const wantKey = "b64a7dba418bc2a9b81370f91a60c34fd82a5ed2b231d6dc0c11f4190eed9728"
	if got := hex.EncodeToString(private.Public().(ed25519.PublicKey)); got != wantKey {
		t.Errorf("the public key is %s, want %s", got, wantKey)
	}
	h := Handshake{Host: "host:1", Member: "b", Process: 7, Session: "S", ClientNonce: "C;tls=auto", ServerNonce: "N;tls=on"}
	const wantBinding = "gocache/cfb41c1ee39c5fc40b5e337ec6a4c3563f1a7dadc012f9a8d2570df1df1a2136"
	if got := h.binding(); got != wantBinding {
		t.Errorf("the binding is %s, want %s", got, wantBinding)
	}
}

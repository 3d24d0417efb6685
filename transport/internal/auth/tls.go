package auth

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net"
	"syscall"
	"time"

	"github.com/p2pcache/p2pcache/transport/internal/tlsconn"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// maxHandshakeBytes limits what is read during a TLS handshake, which takes 2 KiB. crypto/tls would
// buffer 256 KiB for a stranger.
const maxHandshakeBytes = 16 << 10

var (
	errOtherKeyPair  = errors.New("the remote side has a different cluster secret")
	errUnbound       = errors.New("the TLS handshake does not match the HTTP upgrade that preceded it")
	errLongHandshake = fmt.Errorf("the TLS handshake exceeds the limit of %d bytes", maxHandshakeBytes)

	// ErrEarlyData means that bytes have arrived between an upgrade and its TLS handshake. Neither
	// side sends any, and they must not pass for encrypted ones.
	ErrEarlyData = errors.New("received unencrypted data before the TLS handshake")
)

// keyPair derives the key pair of all who know a key. It is for ECDSA with P-256, because builds
// that are restricted to FIPS 140-2 lack Ed25519.
func keyPair(key []byte) (*ecdsa.PrivateKey, error) {
	scalar, err := hkdf.Key(sha256.New, key, nil, "p2pcache tls 1", sha256.Size)
	if err != nil {
		return nil, err
	}
	scalar[0] &= 0x7f // it must be below the order of the curve
	return ecdsa.ParseRawPrivateKey(elliptic.P256(), scalar)
}

// newCertificate returns a self-signed certificate for the key pair. It only carries the public
// key: nobody looks at its names or dates, so clocks do not matter.
func newCertificate(key []byte) (tls.Certificate, error) {
	private, err := keyPair(key)
	if err != nil {
		return tls.Certificate{}, err
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1),
		Subject:      pkix.Name{CommonName: "p2pcache"},
		NotBefore:    time.Unix(0, 0),
		NotAfter:     time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC), // no expiry, by RFC 5280
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private}, nil
}

// keyOf returns the one of keys whose key pair the other side has presented, or nil.
func keyOf(state *tls.ConnectionState, keys [][]byte) []byte {
	if len(state.PeerCertificates) == 0 {
		return nil
	}
	for _, key := range keys {
		private, err := keyPair(key)
		if err == nil && private.PublicKey.Equal(state.PeerCertificates[0].PublicKey) {
			return key
		}
	}
	return nil
}

// binding returns the ALPN protocol that ties a TLS handshake to this upgrade. All members have the
// same key pair. Without the binding, a man in the middle could upgrade a connection to another
// member, and forward the client's TLS records to that one.
func (h *Handshake) binding() string {
	sum := sha256.New()
	h.writeTranscript(sum, "tls")
	fmt.Fprintf(sum, "process %d\n", h.Process)
	return "gocache/" + hex.EncodeToString(sum.Sum(nil))
}

// Encrypt makes one side's TLS handshake on an upgraded connection, within that connection's
// deadline. It returns the key that the other side has proved to know.
func (h *Handshake) Encrypt(conn net.Conn, k *Keys, side string) (_ *tls.Conn, key []byte, _ error) {
	certificate, err := k.certificate()
	if err != nil {
		return nil, nil, fmt.Errorf("failed to derive a certificate from the cluster secret: %w", err)
	}
	binding := h.binding()
	config := &tls.Config{
		MinVersion:   tls.VersionTLS13,
		Certificates: []tls.Certificate{certificate},
		NextProtos:   []string{binding},

		// There is no CA. VerifyConnection checks the public key, and crypto/tls checks that the
		// other side has the private one.
		ClientAuth:         tls.RequireAnyClientCert,
		InsecureSkipVerify: true,
		VerifyConnection: func(state tls.ConnectionState) error {
			key = keyOf(&state, k.Accept)
			switch {
			case key == nil:
				return errOtherKeyPair
			case state.NegotiatedProtocol != binding:
				return errUnbound
			}
			return nil
		},

		SessionTicketsDisabled:      true, // a resumed session would outlive a secret
		DynamicRecordSizingDisabled: true, // small records only help a reader that renders them
	}
	socket := tlsconn.NewSocket(conn)
	in := &io.LimitedReader{R: conn, N: maxHandshakeBytes}
	socket.In = in
	secure := tls.Client(socket, config)
	if side == SideServer {
		secure = tls.Server(socket, config)
	}
	if err := secure.Handshake(); err != nil {
		if in.N == 0 {
			err = errLongHandshake // not the EOF of in, which would pass for a hang-up
		}
		return nil, nil, HandshakeError(err)
	}
	socket.In = conn
	return secure, key, nil
}

// HandshakeError wraps the cause of a failed TLS handshake with the key. Package tlsfault tells it
// from one with certificates by this text.
func HandshakeError(cause error) error { return fmt.Errorf("TLS handshake with the secret: %w", cause) }

// IsHangUp reports whether a read or a write has failed because the other side has closed or reset
// the connection.
func IsHangUp(err error) bool {
	_, isReset := errors.AsType[syscall.Errno](err)
	return isReset || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}

// alertAccessDenied is the TLS alert access_denied (RFC 8446, section 6).
const alertAccessDenied = 49

// Rejection returns what a client sends instead of its proof if the server's proof is wrong. It
// reveals nothing of the key. Without it, the server could not tell a client with another key from
// one that has merely closed its connection.
func (h *Handshake) Rejection() []byte {
	if h.Encrypts() {
		return []byte{21, 3, 3, 0, 2, 2, alertAccessDenied} // a record with a fatal alert
	}
	return wire.AppendProof(nil, make([]byte, sha256.Size))
}

// IsOtherKey reports whether a server's handshake has failed because the client has another key.
func IsOtherKey(err error) bool {
	if alert, ok := errors.AsType[*net.OpError](err); ok && alert.Op == "remote error" {
		// The type of a received alert is not exported.
		return alert.Err.Error() == tls.AlertError(alertAccessDenied).Error()
	}
	return errors.Is(err, ErrBadAuth) || errors.Is(err, errOtherKeyPair)
}

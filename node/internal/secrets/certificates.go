package secrets

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/certfile"
)

// Files is TLSFiles of package node.
type Files struct{ Cert, Key, CA string }

// Config reads the files, and returns a configuration for servers and clients. It is nil for the
// zero value.
func (f Files) Config() (*tls.Config, error) {
	if f == (Files{}) {
		return nil, nil
	}
	if (f.Cert == "") != (f.Key == "") {
		return nil, errors.New("certificate and key: give both or neither")
	}
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if f.Cert != "" {
		cert, err := f.pair()
		if err != nil {
			return nil, err
		}
		config.Certificates = []tls.Certificate{cert}
	}
	return config, f.trust(config)
}

// pair returns the certificate with its private key.
func (f Files) pair() (tls.Certificate, error) {
	cert, err := certfile.ReadPEM(f.Cert)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := certfile.ReadPEM(f.Key)
	if err != nil {
		return tls.Certificate{}, err
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("%s with the key %s: %w", f.Cert, f.Key, err)
	}
	return pair, nil
}

// trust makes config accept only certificates of the authorities in CA, if that is set.
func (f Files) trust(config *tls.Config) error {
	if f.CA == "" {
		return nil
	}
	text, err := certfile.ReadPEM(f.CA)
	if err != nil {
		return err
	}
	authorities := x509.NewCertPool()
	if !authorities.AppendCertsFromPEM(text) {
		return fmt.Errorf("%s: no certificate in it: want PEM", f.CA)
	}
	config.MinVersion = tls.VersionTLS13 // every member supports it
	config.RootCAs, config.ClientCAs, config.ClientAuth = authorities, authorities, tls.RequireAndVerifyClientCert
	return nil
}

// Certificates is the current content of Files. Its methods may be called concurrently.
type Certificates struct {
	files  Files
	log    zerolog.Logger
	config atomic.Pointer[tls.Config] // of the last content

	// look guards following. It is held while the files are read, and no connection waits for it.
	look    sync.Mutex
	checked time.Time // when the files were last checked for changes
	read    stamps    // of the last content
}

// LoadCertificates reads the files. It returns nil if none are named.
func LoadCertificates(files Files, log zerolog.Logger) (*Certificates, error) {
	if files == (Files{}) {
		return nil, nil
	}
	c := &Certificates{files: files, log: log, checked: time.Now()}
	if err := c.Reload(); err != nil {
		return nil, fmt.Errorf("TLS: %w", err)
	}
	return c, nil
}

// Source returns a func that returns the configuration for a new connection to a member. It is nil
// without files.
func (c *Certificates) Source() func() *tls.Config {
	if c == nil {
		return nil
	}
	return c.Now
}

// Serve returns a configuration for servers. If there is a CA, members must present a certificate.
// Clients from outside the cluster, on a port of their own, need none.
func (c *Certificates) Serve(clients bool) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS12,
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
			config := c.Now().Clone()
			config.NextProtos = []string{"http/1.1"}
			if clients {
				config.ClientAuth = tls.NoClientCert
			}
			return config, nil
		},
	}
}

// Now returns the configuration for a new connection. It reads the files again if they have
// changed.
func (c *Certificates) Now() *tls.Config {
	switch changed, err := c.follow(); {
	case err != nil:
		c.log.Warn().Err(err).Msg("TLS files could not be read: what they held before stays in use")
	case changed:
		c.log.Info().Msg("TLS files were read again")
	}
	return c.config.Load()
}

// follow reads the files again if they have changed. It does nothing if another goroutine does that
// now, or if the files were checked a moment ago.
func (c *Certificates) follow() (changed bool, err error) {
	if !c.look.TryLock() {
		return false, nil
	}
	defer c.look.Unlock()
	if time.Since(c.checked) < tlsCheckEvery {
		return false, nil
	}
	c.checked = time.Now()
	if found, err := c.files.stamps(); err == nil && found == c.read {
		return false, nil
	}
	return true, c.readLocked()
}

// tlsCheckEvery is the shortest time between two checks for changes. They are made when connections
// are made.
const tlsCheckEvery = time.Second

// Reload reads the files. If their content is invalid, the old one stays in use.
func (c *Certificates) Reload() error {
	c.look.Lock()
	defer c.look.Unlock()
	return c.readLocked()
}

func (c *Certificates) readLocked() error {
	found, err := c.files.stamps()
	if err != nil {
		return err
	}
	config, err := c.files.Config()
	if err != nil {
		return err
	}
	c.read = found
	c.config.Store(config)
	return nil
}

// stamps tells whether files have changed.
type stamps [3]struct {
	modified time.Time
	bytes    int64
}

func (f Files) stamps() (now stamps, err error) {
	for i, name := range []string{f.Cert, f.Key, f.CA} {
		if name == "" {
			continue
		}
		info, err := os.Stat(name)
		if err != nil {
			return now, err
		}
		now[i].modified, now[i].bytes = info.ModTime(), info.Size()
	}
	return now, nil
}

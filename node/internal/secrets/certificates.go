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
	read, err := f.read()
	if err != nil {
		return nil, err
	}
	return read.config, nil
}

// content is what Files held at one time. It is immutable.
type content struct {
	config *tls.Config
	certs  certfile.Set
}

func (f Files) read() (*content, error) {
	if (f.Cert == "") != (f.Key == "") {
		return nil, errors.New("certificate and key files must be set together")
	}
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	var chain certfile.File
	if f.Cert != "" {
		cert, err := f.pair()
		if err != nil {
			return nil, err
		}
		config.Certificates = []tls.Certificate{cert}
		chain = chainOf(f.Cert, cert)
	}
	authorities, err := f.trust(config)
	if err != nil {
		return nil, err
	}
	return &content{config, certfile.NewSet(chain, authorities)}, nil
}

// chainOf returns the certificates of pair, up to the first one that cannot be parsed.
func chainOf(file string, pair tls.Certificate) certfile.File {
	chain := certfile.File{Name: file}
	for _, der := range pair.Certificate {
		cert, err := x509.ParseCertificate(der)
		if err != nil {
			break
		}
		chain.Certs = append(chain.Certs, cert)
	}
	return chain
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
	pair, err := certfile.KeyPair(cert, key)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("cannot load the TLS certificate %s with the private key %s: %w", f.Cert, f.Key, err)
	}
	return pair, nil
}

// trust makes config accept only certificates of the authorities in CA, if that is set. It returns
// these authorities.
func (f Files) trust(config *tls.Config) (certfile.File, error) {
	if f.CA == "" {
		return certfile.File{}, nil
	}
	text, err := certfile.ReadPEM(f.CA)
	if err != nil {
		return certfile.File{}, err
	}
	authorities := x509.NewCertPool()
	if !authorities.AppendCertsFromPEM(text) {
		return certfile.File{}, fmt.Errorf("CA file %s contains no valid PEM certificate", f.CA)
	}
	config.MinVersion = tls.VersionTLS13 // every member supports it
	config.RootCAs, config.ClientCAs, config.ClientAuth = authorities, authorities, tls.RequireAndVerifyClientCert
	return certfile.Parse(f.CA, text), nil
}

// Certificates is the current content of Files. Its methods may be called concurrently.
//
// Certificates that are valid are never replaced by ones that have expired or are not yet valid.
// Such content is pending until it becomes valid, or the current content expires.
type Certificates struct {
	files   Files
	log     zerolog.Logger
	current atomic.Pointer[content]

	// rejected is why the files were not put to use at the last check. It is nil if they were.
	rejected atomic.Pointer[error]

	// look guards following. It is held while the files are read, and no connection waits for it.
	look     sync.Mutex
	checked  time.Time // when the files were last checked for changes
	read     stamps    // of the last content, whether it is current or pending
	pending  *content  // nil if the last content is current
	failure  string    // the last error that follow has returned, until the files are read
	failedAt time.Time // when it did so
}

// LoadCertificates reads the files. It returns nil if none are named. It accepts certificates that
// are not valid now, since the files may be renewed later: a Monitor reports them.
func LoadCertificates(files Files, log zerolog.Logger) (*Certificates, error) {
	if files == (Files{}) {
		return nil, nil
	}
	c := &Certificates{files: files, log: log, checked: time.Now()}
	if err := c.readLocked(); err != nil {
		return nil, fmt.Errorf("TLS: %w", err)
	}
	c.promoteLocked()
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
	changed, err := c.follow()
	if err != nil {
		c.log.Warn().Err(err).Msg("failed to reload the TLS files; keeping the previous certificates")
	}
	if changed {
		c.log.Info().Msg("reloaded the TLS files")
	}
	return c.current.Load().config
}

// follow reads the files again if they have changed, and reports whether other content is in use
// now. It does nothing if another goroutine does that now, or if the files were checked a moment
// ago. It returns the same error at most once in repeatError.
func (c *Certificates) follow() (changed bool, err error) {
	if !c.look.TryLock() {
		return false, nil
	}
	defer c.look.Unlock()
	if time.Since(c.checked) < tlsCheckEvery {
		return false, nil
	}
	c.checked = time.Now()
	err = c.readChangedLocked()
	changed = c.promoteLocked()
	if err == nil && c.pending != nil {
		err = c.pending.certs.Check(time.Now())
	}
	if err == nil {
		c.rejected.Store(nil)
		return changed, nil
	}
	c.rejected.Store(new(err))
	if err.Error() == c.failure && time.Since(c.failedAt) < repeatError {
		return changed, nil
	}
	c.failure = err.Error()
	c.failedAt = time.Now()
	return changed, err
}

// Rejected returns why the files were not put to use when they were last checked for changes, or
// nil. It reads no file. c may be nil.
func (c *Certificates) Rejected() error {
	if c == nil {
		return nil
	}
	if err := c.rejected.Load(); err != nil {
		return *err
	}
	return nil
}

// tlsCheckEvery is the shortest time between two checks for changes. They are made when connections
// are made, and by a Monitor.
const tlsCheckEvery = time.Second

// Reload reads the files. If they cannot be parsed, the old content stays in use. It also returns
// an error if a certificate in them is not valid now.
func (c *Certificates) Reload() error {
	c.look.Lock()
	defer c.look.Unlock()
	if err := c.rereadLocked(); err != nil {
		return err
	}
	err := c.pending.certs.Check(time.Now())
	if promoted := c.promoteLocked(); promoted || err == nil {
		c.rejected.Store(nil)
		return err
	}
	return fmt.Errorf("%w; keeping the previous certificates", err)
}

// readChangedLocked is rereadLocked if the files have changed.
func (c *Certificates) readChangedLocked() error {
	found, err := c.files.stamps()
	if err != nil || found == c.read {
		return err
	}
	return c.rereadLocked()
}

// rereadLocked is readLocked for regular files. A pipe could block forever with the lock held.
func (c *Certificates) rereadLocked() error {
	found, err := c.files.stamps()
	if err != nil {
		return err
	}
	for _, stamp := range found {
		if stamp.special != "" {
			return fmt.Errorf("%s is not a regular file, so it is not reloaded", stamp.special)
		}
	}
	return c.readLocked()
}

// readLocked makes the content of the files pending.
func (c *Certificates) readLocked() error {
	found, err := c.files.stamps()
	if err != nil {
		return err
	}
	read, err := c.files.read()
	if err != nil {
		return err
	}
	c.read = found
	c.pending = read
	c.failure = ""
	return nil
}

// promoteLocked puts the pending content to use, unless only the current one is valid. It reports
// whether it has.
func (c *Certificates) promoteLocked() bool {
	if c.pending == nil {
		return false
	}
	now, current := time.Now(), c.current.Load()
	if current != nil && current.certs.Check(now) == nil && c.pending.certs.Check(now) != nil {
		return false
	}
	c.current.Store(c.pending)
	c.pending = nil
	return true
}

// stamps tells whether files have changed.
type stamps [3]struct {
	modified time.Time
	bytes    int64
	special  string // the name of a file that is not regular; it has no time or size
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
		if info.Mode().IsRegular() {
			now[i].modified, now[i].bytes = info.ModTime(), info.Size()
		} else {
			now[i].special = name
		}
	}
	return now, nil
}

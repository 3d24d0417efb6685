package origin

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/variables"
	"github.com/p2pcache/p2pcache/internal/certfile"
)

// tlsCheckInterval is the shortest time between two checks for changed files. Requests make them.
const tlsCheckInterval = time.Second

// TLSFiles is the current content of an origin's tls-ca, tls-cert and tls-key. It is safe for
// concurrent use. A nil *TLSFiles has no files.
type TLSFiles struct {
	paths   TLS
	ofKey   variables.Used // in the key's path; errors hide them
	log     zerolog.Logger // set before the first request
	current atomic.Pointer[tlsContent]

	// rejected is why the files were not put to use when they were last read. It is nil if they
	// were, and is logged only once.
	rejected atomic.Pointer[string]

	// reading guards the fields below. It is held while the files are read, and no request waits
	// for it.
	reading sync.Mutex
	checked time.Time // when the files were last read
}

// tlsTexts are the texts of the files. That of a file without a path is empty.
type tlsTexts struct{ ca, cert, key []byte }

func (t tlsTexts) equal(other tlsTexts) bool {
	return bytes.Equal(t.ca, other.ca) && bytes.Equal(t.cert, other.cert) && bytes.Equal(t.key, other.key)
}

// tlsContent is what the files held at one time. It is immutable.
type tlsContent struct {
	texts       tlsTexts
	authorities []*x509.Certificate // nil without tls-ca
	certificate *tls.Certificate    // nil without tls-cert

	// These are two sets, because the CAs are those of the origin, and need not know the client.
	chain, bundle certfile.Set
}

// noTLSContent is the content of a nil *TLSFiles.
var noTLSContent = &tlsContent{}

// loadTLSFiles reads the files of resolved options. It returns nil if they name none. It does not
// check dates: a member with an expired certificate serves its other groups, and awaits a renewal.
func loadTLSFiles(paths TLS, ofKey variables.Used) (*TLSFiles, error) {
	if paths.CA == "" && paths.Cert == "" {
		return nil, nil
	}
	f := &TLSFiles{paths: paths, ofKey: ofKey, checked: time.Now()}
	texts, err := f.read()
	if err != nil {
		return nil, err
	}
	content, err := f.parse(texts)
	if err != nil {
		return nil, err
	}
	f.current.Store(content)
	return f, nil
}

func (f *TLSFiles) content() *tlsContent {
	if f == nil {
		return noTLSContent
	}
	return f.current.Load()
}

// InUse returns the certificates that handshakes depend on at now. It reads no file.
func (f *TLSFiles) InUse(now time.Time) []certfile.Cert {
	content := f.content()
	return slices.Concat(content.chain.InUse(now), content.bundle.InUse(now))
}

// Rejected says why the files were not put to use when they were last read, or returns "". It reads
// no file.
func (f *TLSFiles) Rejected() string {
	if why := f.rejected.Load(); why != nil {
		return *why
	}
	return ""
}

// Reload reads the files, and reports whether further requests use another content. If the files
// are invalid, it logs a warning and keeps the previous content.
func (f *TLSFiles) Reload() (changed bool) {
	if f == nil {
		return false
	}
	f.reading.Lock()
	defer f.reading.Unlock()
	return f.reloadLocked()
}

// Follow is Reload, unless the files are being read or were read a moment ago.
func (f *TLSFiles) Follow() {
	if f == nil || !f.reading.TryLock() {
		return
	}
	defer f.reading.Unlock()
	if time.Since(f.checked) >= tlsCheckInterval && f.reloadLocked() {
		f.log.Info().Msg("reloaded the origin's TLS files")
	}
}

func (f *TLSFiles) reloadLocked() (changed bool) {
	f.checked = time.Now()
	changed, err := f.replaceLocked()
	switch {
	case err == nil:
		f.rejected.Store(nil)
	case err.Error() != f.Rejected():
		f.rejected.Store(new(err.Error()))
		f.log.Warn().Err(err).Msg("cannot reload the origin's TLS files; keeping the previous ones")
	}
	return changed
}

// replaceLocked compares texts, because a renewal may keep the size and the time of a file.
func (f *TLSFiles) replaceLocked() (changed bool, _ error) {
	for _, path := range []string{f.paths.CA, f.paths.Cert, f.paths.Key} {
		// A request may be waiting, and a pipe may block forever.
		if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
			return false, f.ofKey.HideError(fmt.Errorf("%s is not a regular file, so it is not reloaded", path))
		}
	}
	previous := f.current.Load()
	texts, err := f.read()
	if err != nil || texts.equal(previous.texts) {
		return false, err
	}
	content, err := f.parse(texts)
	if err != nil {
		return false, err
	}
	// If the issuer's clock is ahead, a later check takes the renewed certificate.
	now := time.Now()
	if err := content.checkValidity(now); err != nil && previous.checkValidity(now) == nil {
		return false, err
	}
	f.current.Store(content)
	return true, nil
}

func (f *TLSFiles) read() (tlsTexts, error) {
	ca, caErr := readPEM("tls-ca", f.paths.CA)
	cert, certErr := readPEM("tls-cert", f.paths.Cert)
	if f.paths.Key == f.paths.Cert {
		return tlsTexts{ca, cert, cert}, errors.Join(caErr, f.ofKey.HideError(certErr))
	}
	key, keyErr := readPEM("tls-key", f.paths.Key)
	return tlsTexts{ca, cert, key}, errors.Join(caErr, certErr, f.ofKey.HideError(keyErr))
}

// readPEM returns the text of an option's file, or nil if it has no path.
func readPEM(option, path string) ([]byte, error) {
	if path == "" {
		return nil, nil
	}
	text, err := certfile.ReadPEM(path)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", option, err)
	}
	return text, nil
}

func (f *TLSFiles) parse(texts tlsTexts) (*tlsContent, error) {
	authorities := certfile.Parse(f.paths.CA, texts.ca)
	if f.paths.CA != "" && len(authorities.Certs) == 0 {
		return nil, fmt.Errorf("tls-ca: %s has no certificate", f.paths.CA)
	}
	content := &tlsContent{texts: texts, authorities: authorities.Certs, bundle: certfile.NewSet(certfile.File{}, authorities)}
	if f.paths.Cert == "" {
		return content, nil
	}
	chain := certfile.Parse(f.paths.Cert, texts.cert)
	if len(chain.Certs) == 0 {
		return nil, fmt.Errorf("tls-cert: %s has no certificate", f.paths.Cert)
	}
	pair, err := f.keyPair(texts)
	if err != nil {
		return nil, err
	}
	content.certificate = &pair
	content.chain = certfile.NewSet(chain, certfile.File{})
	return content, nil
}

// encryptedKey matches an encrypted key in PKCS #8, and in OpenSSL's traditional format.
var encryptedKey = regexp.MustCompile(`-----BEGIN ENCRYPTED PRIVATE KEY-----|Proc-Type: *4,ENCRYPTED`)

func (f *TLSFiles) keyPair(texts tlsTexts) (tls.Certificate, error) {
	pair, err := certfile.KeyPair(texts.cert, texts.key)
	switch {
	case err == nil:
		return pair, nil
	case encryptedKey.Match(texts.key):
		err = fmt.Errorf("tls-key: the private key in %[1]s is encrypted; decrypt it with: openssl pkey -in %[1]s -out FILE", f.paths.Key)
	case !bytes.Contains(texts.key, []byte("PRIVATE KEY-----")):
		err = fmt.Errorf("%s has no private key; set tls-key to the file with the certificate's private key", f.paths.Key)
	default:
		err = fmt.Errorf("cannot load tls-cert %s with tls-key %s: %w", f.paths.Cert, f.paths.Key, err)
	}
	return tls.Certificate{}, err
}

// checkValidity returns an error that names a certificate that has expired or is not yet valid.
func (c *tlsContent) checkValidity(now time.Time) error {
	return cmp.Or(c.chain.Check(now), c.bundle.Check(now))
}

// TLSFiles implements Origin.
func (s service) TLSFiles() *TLSFiles { return s.connections.tls.files }

func (none) TLSFiles() *TLSFiles  { return nil }
func (demo) TLSFiles() *TLSFiles  { return nil }
func (files) TLSFiles() *TLSFiles { return nil }

package origin

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"regexp"
	"strings"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/variables"
)

// TLS has the options of an HTTPS origin. Each may contain environment variables as ${NAME}. The
// files are in PEM, and are read again when they change.
type TLS struct {
	// CA is the file with the CAs that may issue the origin's certificate. If empty, those of the
	// system may.
	CA string

	// Cert is the file with the client certificate and its chain. If empty, none is presented.
	Cert string

	// Key is the file with the private key of Cert. If empty, the key is in Cert.
	Key string

	// ServerName is sent as SNI, and the origin's certificate must be valid for it. If empty, it is
	// the host of the URL. If that is an IP address, it is the name in a Host header.
	ServerName string
}

// errNotHTTPS is the error of TLS options that would have no effect.
var errNotHTTPS = errors.New("tls-ca, tls-cert, tls-key and tls-server-name are only for HTTPS; " +
	"use an https:// URL or endpoint, or remove them")

// CheckTLSOption returns an error for a text that cannot be the value of any field of TLS. The
// error omits the text, which may be a private key.
func CheckTLSOption(text string) error {
	switch {
	case strings.TrimSpace(text) == "":
		return errors.New("must not be empty; set a value, or remove the option")
	case strings.Contains(text, "-----BEGIN"), strings.Contains(strings.TrimSpace(text), "\n"):
		return errors.New("must be one line, such as a file path, not the file's content")
	}
	return nil
}

// resolved returns the options with their variables filled in, and the variables of the key's path.
// Messages must hide those, because one may hold the key itself.
func (t TLS) resolved() (_ TLS, ofKey variables.Used, _ error) {
	if t.Key != "" && t.Cert == "" {
		return TLS{}, nil, errors.New("tls-key requires tls-cert")
	}
	t.Key = cmp.Or(t.Key, t.Cert)
	for _, option := range []struct {
		name string
		text *string
	}{{"tls-ca", &t.CA}, {"tls-cert", &t.Cert}, {"tls-key", &t.Key}, {"tls-server-name", &t.ServerName}} {
		if *option.text == "" {
			continue
		}
		text, used, err := variables.Expand(*option.text)
		if err == nil {
			err = CheckTLSOption(text)
		}
		if err != nil {
			return TLS{}, nil, fmt.Errorf("%s: %w", option.name, err)
		}
		*option.text = strings.TrimSpace(text)
		if option.text == &t.Key {
			ofKey = used
		}
	}
	return t, ofKey, nil
}

// tlsClient says how the connections of a service use TLS. The zero value has the defaults of
// net/http.
type tlsClient struct {
	home  *url.URL // the scheme, the host and the port of the origin
	files *TLSFiles

	// serverName replaces the host of home in handshakes, unless it is empty.
	serverName string

	// fromHeader is true if serverName is that of a Host header. A certificate for the IP address
	// of home is then valid too.
	fromHeader bool

	// id is what serverName adds to the origin's ID. A server may choose the site by SNI.
	id string
}

// newTLSClient validates the options for an origin at home, and reads their files. header is that
// of its requests.
func newTLSClient(options TLS, home *url.URL, header http.Header) (tlsClient, error) {
	c := tlsClient{home: home}
	if home.Scheme != "https" {
		if options != (TLS{}) {
			return tlsClient{}, errNotHTTPS
		}
		return c, nil
	}
	options, ofKey, err := options.resolved()
	if err != nil {
		return tlsClient{}, err
	}
	if err := c.chooseServerName(options.ServerName, header.Get("Host")); err != nil {
		return tlsClient{}, err
	}
	c.files, err = loadTLSFiles(options, ofKey)
	return c, err
}

// chooseServerName sets the fields for the server name, from the option and the Host header.
func (c *tlsClient) chooseServerName(option, hostHeader string) error {
	ofURL := plainHost(c.home.Hostname())
	ofHeader := plainHost((&url.URL{Host: hostHeader}).Hostname())
	if isIP(ofURL) && !isIP(ofHeader) && dnsName.MatchString(ofHeader) {
		c.serverName = ofHeader
		c.fromHeader = true
	}
	if option == "" {
		return nil
	}
	name := plainHost(option)
	if !isIP(name) && !dnsName.MatchString(name) {
		return fmt.Errorf("invalid tls-server-name %.200q: expected a name such as api.example.com, in ASCII, without scheme, port or *", option)
	}
	if name != ofURL && name != c.serverName {
		c.id = "tls-server-name " + name
	}
	c.serverName = name
	c.fromHeader = false
	return nil
}

// dnsName matches a host name in lower case.
var dnsName = regexp.MustCompile(`^[a-z0-9_-]+(\.[a-z0-9_-]+)*$`)

func isIP(host string) bool {
	_, err := netip.ParseAddr(host)
	return err == nil
}

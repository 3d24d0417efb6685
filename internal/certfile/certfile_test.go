package certfile_test

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/certfile"
	"github.com/p2pcache/p2pcache/internal/certfile/certtest"
)

const day = 24 * time.Hour

type certs = []*certtest.Cert

func read(t *testing.T, chain, authorities certs) certfile.Set {
	t.Helper()
	var chainFile, caFile string
	if chain != nil {
		chainFile = certtest.Write(t, filepath.Join(t.TempDir(), "cert.pem"), chain...)
	}
	if authorities != nil {
		caFile = certtest.Write(t, filepath.Join(t.TempDir(), "ca.pem"), authorities...)
	}
	set, err := certfile.Read(chainFile, caFile)
	if err != nil {
		t.Fatal(err)
	}
	return set
}

func TestOnlyCertificatesNeededForHandshakeCount(t *testing.T) {
	issue := func(name string, from, to time.Duration, issuer *certtest.Cert) *certtest.Cert {
		return certtest.New(t, certtest.Spec{Name: name, From: from * day, To: to * day, CA: name != "leaf", Issuer: issuer})
	}
	reissue := func(c *certtest.Cert, to time.Duration, issuer *certtest.Cert) *certtest.Cert {
		return certtest.New(t, certtest.Spec{Name: c.Subject.CommonName, From: -9 * day, To: to * day, CA: true, Issuer: issuer, Key: c.Key})
	}
	root, old, next := issue("root", -9, 100, nil), issue("old", -9, -1, nil), issue("next", 1, 900, nil)
	middle, stale := issue("middle", -9, 5, root), issue("stale", -9, -1, root)
	leaf, ofOld := issue("leaf", -1, 10, root), issue("leaf", -1, 10, old)
	ofMiddle, ofStale := issue("leaf", -1, 10, middle), issue("leaf", -1, 10, stale)
	for name, c := range map[string]struct {
		chain, authorities certs
		first              string // to expire
		want               error
	}{
		"valid":                         {certs{leaf}, certs{root}, "leaf", nil},
		"expired leaf":                  {certs{issue("leaf", -2, -1, root)}, nil, "leaf", certfile.ErrExpired},
		"future leaf":                   {certs{issue("leaf", 1, 2, root)}, certs{root}, "leaf", certfile.ErrNotYetValid},
		"future leaf of an expired CA":  {certs{issue("leaf", 1, 2, old)}, certs{old}, "old", certfile.ErrExpired},
		"intermediate":                  {certs{ofMiddle, middle}, certs{root}, "middle", nil},
		"expired intermediate":          {certs{ofStale, stale}, certs{root}, "stale", certfile.ErrExpired},
		"the same without a CA":         {certs{ofStale, stale}, nil, "stale", certfile.ErrExpired},
		"renewed intermediate":          {certs{ofStale, stale, reissue(stale, 50, root)}, certs{root}, "leaf", nil},
		"unrelated intermediate":        {certs{leaf, stale}, certs{root}, "leaf", nil},
		"obsolete cross-signed root":    {certs{leaf, reissue(root, -1, old)}, certs{old, root}, "leaf", nil},
		"old copy of the root in chain": {certs{leaf, reissue(root, -1, nil)}, nil, "leaf", nil},
		"bundle with an expired CA":     {certs{leaf}, certs{old, root, next}, "leaf", nil},
		"the issuer has expired":        {certs{ofOld}, certs{old, root}, "old", certfile.ErrExpired},
		"renewed CA":                    {certs{ofOld}, certs{old, reissue(old, 50, nil)}, "leaf", nil},
		"bundle alone":                  {nil, certs{old, root, next}, "root", nil},
		"expired bundle":                {certs{leaf}, certs{old}, "old", certfile.ErrExpired},
		"future bundle":                 {nil, certs{old, next}, "next", certfile.ErrNotYetValid},
		"self-signed":                   {certs{root}, certs{root}, "root", nil},
	} {
		set := read(t, c.chain, c.authorities)
		err := set.Check(time.Now())
		if !errors.Is(err, c.want) || (err != nil && !strings.Contains(err.Error(), `"CN=`+c.first+`" in /`)) {
			t.Errorf("%s: error %v, want %v for %s", name, err, c.want, c.first)
		}
		if first, _ := set.Expiry(time.Now()); first.Subject != "CN="+c.first {
			t.Errorf("%s: %v expires first, want %s", name, first, c.first)
		}
	}
}

func TestChainSearchEndsOnCrossSignedCertificates(t *testing.T) {
	a := certtest.New(t, certtest.Spec{Name: "a", To: day, CA: true})
	b := certtest.New(t, certtest.Spec{Name: "b", To: day, CA: true})
	chain := certs{certtest.New(t, certtest.Spec{To: day, Issuer: a})}
	for range 8 {
		chain = append(chain,
			certtest.New(t, certtest.Spec{Name: "a", To: day, CA: true, Key: a.Key, Issuer: b}),
			certtest.New(t, certtest.Spec{Name: "b", To: day, CA: true, Key: b.Key, Issuer: a}))
	}
	if err := read(t, chain, certs{b}).Check(time.Now()); err != nil {
		t.Error(err)
	}
}

func TestRenewByLeavesTimeForAutomaticRenewal(t *testing.T) {
	for lifetime, want := range map[time.Duration]time.Duration{
		time.Hour: 3 * time.Minute, day: 72 * time.Minute, 90 * day: 9 * day, 365 * day: 30 * day, 3650 * day: 30 * day,
	} {
		c := certfile.Cert{NotBefore: time.Unix(0, 0), NotAfter: time.Unix(0, 0).Add(lifetime)}
		if got := c.NotAfter.Sub(c.RenewBy()); got != want {
			t.Errorf("lifetime %v: notice %v, want %v", lifetime, got, want)
		}
	}
}

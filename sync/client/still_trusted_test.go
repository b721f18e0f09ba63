package client

import (
	"crypto/x509"
	"net/url"
	"testing"
	"time"

	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestExpiryDoesNotHideARemovedRoot(t *testing.T) {
	td := pkitest.Must(trust.ParseDomain("td"))
	root := pkitest.New(t, "root", nil)
	before := pkitest.Must(trust.NewBundle(td, 1, []*x509.Certificate{root.Cert}))
	after := pkitest.Must(trust.NewBundle(td, 2, []*x509.Certificate{pkitest.New(t, "next", nil).Cert}))
	for name, start := range map[string]time.Duration{"expired": -30 * time.Minute, "valid": 0, "future": time.Hour} {
		chain := []*x509.Certificate{pkitest.New(t, "server", root, func(s *pkitest.Spec) {
			s.IsCA = false
			s.KeyUsage = x509.KeyUsageDigitalSignature
			s.URIs = []*url.URL{trust.SystemID(td, "server").URL()}
			s.NotBefore = time.Now().Add(start)
			s.NotAfter = s.NotBefore.Add(10 * time.Minute)
		}).Cert}
		if err := stillTrusted(chain, before); err != nil {
			t.Errorf("%s, under a trusted root: %v", name, err)
		}
		if stillTrusted(chain, after) == nil {
			t.Errorf("%s: it is trusted under a removed root", name)
		}
	}
}

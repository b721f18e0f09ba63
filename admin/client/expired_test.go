package client

import (
	"crypto/x509"
	"net/url"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestAnExpiredRootIsNamed(t *testing.T) {
	for want, root := range map[bool]*pkitest.CA{
		true: pkitest.New(t, "root", nil, pkitest.Expired), false: pkitest.New(t, "root", nil),
	} {
		server := pkitest.New(t, "server", root, pkitest.Expired, func(s *pkitest.Spec) {
			s.IsCA = false
			s.KeyUsage = x509.KeyUsageDigitalSignature
			s.URIs = []*url.URL{{Scheme: "spiffe", Host: "td", Path: "/chancery/server"}}
		}).Cert
		c := &credential{rootsOf: func(trust.Domain) []*x509.Certificate { return []*x509.Certificate{root.Cert} }}
		err := verifyServer([]*x509.Certificate{server}, pkitest.Must(trust.LeafID(server)), c, files{})
		if err == nil || strings.Contains(err.Error(), "the CA's root expired at") != want {
			t.Errorf("the root has expired: %t; got %v", want, err)
		}
	}
}

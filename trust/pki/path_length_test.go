package pki_test

import (
	"crypto/x509"
	"fmt"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestCheckPathLengthNamesEachCertificateToRequest(t *testing.T) {
	type option = func(*pkitest.Spec)
	free := func(*pkitest.Spec) {}
	pathLen := func(n int) option {
		return func(s *pkitest.Spec) {
			s.MaxPathLen = n
			s.MaxPathLenZero = n == 0
		}
	}
	permits := func(organization string) option {
		return func(s *pkitest.Spec) { subjects(organization, false)(spec{Spec: s}) }
	}
	path := func(ofRoot, ofMiddle option) []*x509.Certificate {
		root := pkitest.New(t, "root", nil, ofRoot)
		return []*x509.Certificate{pkitest.New(t, "middle", root, ofMiddle).Cert, root.Cert}
	}
	for name, c := range map[string]struct {
		path    []*x509.Certificate
		further int
		want    []string
	}{
		"no limits":   {path(free, free), 2, nil},
		"just enough": {path(pathLen(2), pathLen(1)), 1, nil},
		"one short in both": {path(pathLen(2), pathLen(1)), 2, []string{
			`"CN=root,O=Test" has path length 2: ask for one with path length 3`,
			`"CN=middle,O=Test" has path length 1: ask for one with path length 2`,
		}},
		"the trust domain's subjects": {path(free, permits(trustDomain)), 1, nil},
		"other subjects":              {path(free, permits("Corp")), 1, []string{"exclude the subject", "O=" + trustDomain}},
		"no root":                     {path(free, free)[:1], 1, []string{`chain up to the root of "CN=root,O=Test"`}},
	} {
		err := pki.CheckPathLength(c.path, c.further, trustDomain)
		if (err == nil) != (c.want == nil) {
			t.Errorf("%s: %v; want %q", name, err, c.want)
		}
		for _, part := range c.want {
			if !strings.Contains(fmt.Sprint(err), part) {
				t.Errorf("%s: %v lacks %q", name, err, part)
			}
		}
	}
}

package pki_test

import (
	"crypto/x509"
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestOnlyValidCrossCertificatesExtendAPath(t *testing.T) {
	oldest := pkitest.New(t, "oldest", nil)
	old := pkitest.New(t, "old", nil)
	root := pkitest.New(t, "new", nil)
	issuer := pkitest.New(t, "issuer", root)
	middle := pkitest.New(t, "middle", old)
	cross := func(of, by *pkitest.CA, options ...func(*pkitest.Spec)) *pkitest.CA {
		return pkitest.New(t, "", by, append([]func(*pkitest.Spec){pkitest.Renews(of)}, options...)...)
	}
	until := func(d time.Duration) func(*pkitest.Spec) {
		return func(s *pkitest.Spec) {
			s.NotBefore = time.Now().AddDate(0, -1, 0)
			s.NotAfter = time.Now().Add(d)
		}
	}
	good := cross(root, old)
	byMiddle := cross(root, middle)
	older := cross(old, oldest)
	impostor := pkitest.New(t, "old", nil, func(s *pkitest.Spec) { s.SubjectKeyId = old.Cert.SubjectKeyId })
	short := pkitest.New(t, "short", nil, func(s *pkitest.Spec) { s.MaxPathLen = 1 })
	type cas = []*pkitest.CA
	certs := func(all cas) (out []*x509.Certificate) {
		for _, c := range all {
			out = append(out, c.Cert)
		}
		return out
	}
	for name, c := range map[string]struct{ pool, want cas }{
		"by a listed root":        {cas{root, good, old}, cas{good}},
		"by a root that has left": {cas{good}, cas{good}},
		"by an intermediate":      {cas{old, middle, byMiddle}, cas{byMiddle, middle}},
		"two generations":         {cas{older, good, old, oldest}, cas{good, older}},
		"in both directions":      {cas{cross(old, root), good, old, root}, cas{good}},
		"renewed":                 {cas{cross(root, old, until(48*time.Hour)), good}, cas{good}},
		"none":                    {cas{root, old, middle, older}, nil},
		"expired":                 {cas{cross(root, old, pkitest.Expired), old}, nil},
		"about to expire":         {cas{cross(root, old, until(time.Hour)), old}, nil},
		"a wrong signature":       {cas{cross(root, impostor), old}, nil},
		"not a CA":                {cas{cross(root, old, func(s *pkitest.Spec) { s.IsCA = false }), old}, nil},
		"too deep for its signer": {cas{cross(root, short), short}, nil},
		"another key identifier":  {cas{cross(root, old, func(s *pkitest.Spec) { s.SubjectKeyId = []byte{1} })}, nil},
	} {
		got := pki.CrossCertificates(certs(cas{issuer, root}), certs(c.pool), time.Now())
		if !slices.Equal(got, certs(c.want)) {
			t.Errorf("%s: got %d certificates, want %d", name, len(got), len(c.want))
		}
	}

	// The path through the cross-certificate expires last, but the nearest root comes first.
	soon := pkitest.New(t, "soon", nil, until(48*time.Hour))
	chain := certs(cas{pkitest.New(t, "issuer", soon), cross(soon, root)})
	roots := certs(cas{root, soon})
	if path, err := pki.Verify(chain, roots, pki.Names{}, time.Now()); err != nil || path[len(path)-1] != soon.Cert ||
		!slices.Equal(pki.NearestRoot(chain, roots), soon.Cert.SubjectKeyId) {
		t.Errorf("the path has %d certificates: %v", len(path), err)
	}
}

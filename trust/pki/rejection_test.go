package pki_test

import (
	"crypto/rand"
	"crypto/x509"
	"encoding/asn1"
	"fmt"
	"math/big"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func variant(name string, apply func(spec)) trait { return trait{name: name, apply: apply} }

func named(name string) trait {
	return variant("named "+name, func(s spec) { s.Subject.CommonName = name })
}

var (
	plain   = variant("plain", func(spec) {})
	noSKI   = variant("no SKI", func(s spec) { s.NoSKI = true })
	noAKI   = variant("no AKI", func(s spec) { s.NoAKI = true })
	keyAKI  = variant("AKI", func(s spec) { s.AuthorityKeyId = s.parent.Cert.SubjectKeyId })
	nameAKI = variant("AKI with the parent's serial", aki(akiWithSerial(0)))
)

// namesakes returns chains whose issuer has the subject of a CA above it, with each way to tell the two apart.
func namesakes(t *testing.T) (all []*sample) {
	for _, above := range []trait{plain, noSKI} {
		for _, ski := range []trait{plain, noSKI} {
			for _, aki := range []trait{noAKI, keyAKI, nameAKI} {
				for _, key := range []trait{plain, variant("RSA", rsaKey(2048))} {
					issuer := func(name string) []trait { return []trait{named(name), ski, aki, key} }
					all = append(all,
						generate(t, [][]trait{{above}, issuer("tier 0")}),
						generate(t, [][]trait{{above}, issuer("TIER  0")}),
						generate(t, [][]trait{{above}, issuer("another")}),
						generate(t, [][]trait{{above}, nil, issuer("tier 0")}),
						generate(t, [][]trait{nil, {above}, issuer("tier 1")}),
						generate(t, [][]trait{{above}, issuer("tier 0"), nil}))
				}
			}
			for _, aki := range []trait{noAKI, keyAKI} { // as in a rotation that keeps the root's name
				for at := range 2 {
					s := generate(t, [][]trait{{above}, {aki}})
					other := generate(t, [][]trait{{ski}})
					s.name += fmt.Sprintf(", with a root of that name at %d (%s)", at, ski.name)
					s.roots = slices.Insert(s.roots, at, other.roots[0])
					all = append(all, s)
				}
			}
		}
	}
	return all
}

// oddities returns chains with extensions that crypto/x509 does not look into.
func oddities(t *testing.T) (all []*sample) {
	otherName := pkitest.New(t, "other", nil).Cert.RawSubject
	noUsage := variant("empty keyUsage", func(s spec) {
		s.extend(asn1.ObjectIdentifier{2, 5, 29, 15}, true, asn1.BitString{})
	})
	otherIssuer := variant("AKI with another issuer", aki(func(p *x509.Certificate) akiValue {
		return akiValue{Issuer: []asn1.RawValue{directoryName(otherName)}, Serial: p.SerialNumber}
	}))
	ownAKI := variant("AKI of itself", func(s spec) {
		s.SubjectKeyId = []byte("own")
		s.AuthorityKeyId = s.SubjectKeyId
	})
	otherAKI := variant("AKI of another key", func(s spec) { s.AuthorityKeyId = []byte("other") })
	for _, tiers := range [][][]trait{
		{{noUsage}, nil}, {nil, {noUsage}}, {nil, {otherIssuer}}, {{ownAKI}, nil}, {{otherAKI}, nil}, {{otherAKI}},
	} {
		all = append(all, generate(t, tiers))
	}
	return all
}

func crlOf(c *pkitest.CA, serials ...*big.Int) []byte {
	l := &x509.RevocationList{
		Number: big.NewInt(1), ThisUpdate: time.Now().Add(-time.Hour), NextUpdate: time.Now().Add(time.Hour),
	}
	for _, serial := range serials {
		l.RevokedCertificateEntries = append(l.RevokedCertificateEntries,
			x509.RevocationListEntry{SerialNumber: serial, RevocationTime: l.ThisUpdate})
	}
	return pkitest.Must(x509.CreateRevocationList(rand.Reader, l, c.Cert, c.Key))
}

// revocations returns chains in which each CA in turn lists the serial of the issuer or of the middle CA.
func revocations(t *testing.T) (all []*sample) {
	for by := range 4 {
		for listed := range 2 {
			s := generate(t, make([][]trait, 3))
			s.name = fmt.Sprintf("CA %d lists CA %d, counted from the issuer", by, listed)
			for i, c := range append(slices.Clone(s.chain), pkitest.New(t, "tier 0", nil)) { // the last is a stranger
				serial := big.NewInt(7)
				if i == by {
					serial = s.chain[listed].Cert.SerialNumber
				}
				s.crls = append(s.crls, crlOf(c, serial))
			}
			all = append(all, s)
		}
	}
	return all
}

// TestRejection checks that a chain with which a server starts is reported exactly if OpenSSL or Envoy rejects its
// leaves. TestDifferential does so for path lengths, constraints, usages, validity and keys.
func TestRejection(t *testing.T) {
	envoy := process.Tool(t, "envoy")
	openssl := testenv.Program(t, "openssl")
	log := pkitest.Must(audit.Open(filepath.Join(t.TempDir(), "audit.jsonl")))
	defer log.Close()
	samples := slices.Concat(namesakes(t), oddities(t), revocations(t))
	for _, s := range samples {
		s.plugIn(t, log)
		s.openssl = askOpenSSL(t, openssl, s)
	}
	askEnvoy(t, envoy, samples)
	var reported, onlyOpenSSL, onlyEnvoy int
	for _, s := range samples {
		if s.ours != nil {
			t.Errorf("%s: a server would not start: %v", s.name, s.ours)
		}
		s.compare(t)
		if s.finding != nil {
			reported++
		}
		if s.envoy == nil && s.openssl != nil {
			onlyOpenSSL++
		} else if s.envoy != nil && s.openssl == nil {
			onlyEnvoy++
		}
	}
	t.Logf("%d of %d chains reported; only OpenSSL rejects %d, and only Envoy %d",
		reported, len(samples), onlyOpenSSL, onlyEnvoy)
	if reported < len(samples)/4 || reported > len(samples)*3/4 {
		t.Error("the samples are too one-sided to show much")
	}
}

func TestOfOtherDomains(t *testing.T) {
	for uris, reported := range map[string]bool{
		"": false, "spiffe://a.test": false, "spiffe://A.test/ca": false, "https://b.test": false,
		"spiffe://b.test spiffe://a.test": false, "spiffe://b.test": true, "spiffe://sub.a.test": true,
	} {
		root := pkitest.New(t, "root", nil, func(s *pkitest.Spec) {
			for uri := range strings.FieldsSeq(uris) {
				s.URIs = append(s.URIs, pkitest.Must(url.Parse(uri)))
			}
		})
		if got := pki.OfOtherDomains("a.test", []*x509.Certificate{root.Cert}); len(got) > 0 != reported {
			t.Errorf("%q: %q", uris, got)
		}
	}
}

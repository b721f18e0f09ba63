package ca

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"io"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// wantError checks that an error has a text, or that there is none if the text is empty.
func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if (err == nil) != (text == "") || (err != nil && !strings.Contains(err.Error(), text)) {
		t.Errorf("got %v, want %q", err, text)
	}
}

func webRequest(t *testing.T) Request {
	return Request{ID: id(t, "spiffe://cluster.local/ns/shop/sa/web"), PublicKey: publicKey(t, P256)}
}

// issuerUnder returns the config of an issuer with a certificate of its own, under a root of cluster.local.
func issuerUnder(t *testing.T, root, issuer *pkitest.CA) IssuerConfig {
	i, _, _ := newIssuer(t, CreateConfig{})
	return IssuerConfig{
		Domain: i.domain, Key: issuer.Key, Chain: []*x509.Certificate{issuer.Cert}, LogID: MinLogID, Log: i.log,
		Bundle: pkitest.Must(trust.NewBundle(i.domain, 1, []*x509.Certificate{root.Cert})),
	}
}

func TestInvariant1AStaleDecisionIsNotSigned(t *testing.T) {
	for age, want := range map[time.Duration]string{tokenLifetime - time.Second: "", tokenLifetime + time.Second: "older"} {
		synctest.Test(t, func(t *testing.T) {
			i, _, _ := newIssuer(t, CreateConfig{})
			p := profile(t, ProfileConfig{})
			draft := pkitest.Must(i.Draft(p, webRequest(t)))
			token := pkitest.Must(i.Prepare(p, webRequest(t)))
			time.Sleep(age)
			_, err := draft.Prepare()
			wantError(t, err, want)
			_, err = i.Issue(t.Context(), token)
			wantError(t, err, want)
		})
	}
}

// device is a key outside the process, which may sign with another key than the one that it shows.
type device struct {
	crypto.Signer
	signs crypto.Signer
}

func (d device) Sign(r io.Reader, digest []byte, o crypto.SignerOpts) ([]byte, error) {
	return d.signs.Sign(r, digest, o)
}

func TestAWrongSignatureOfADeviceIsNotReturned(t *testing.T) {
	root := pkitest.New(t, "root", nil)
	issuer := pkitest.New(t, "issuer", root)
	for signs, want := range map[crypto.Signer]error{issuer.Key: nil, root.Key: ErrNotReady} {
		c := issuerUnder(t, root, issuer)
		c.Key = device{issuer.Key, signs}
		_, err := issue(t, pkitest.Must(NewIssuer(c)), profile(t, ProfileConfig{}), webRequest(t))
		if !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}

func TestNewIssuerRefusesPartsThatDoNotFit(t *testing.T) {
	root := pkitest.New(t, "root", nil)
	issuer := pkitest.New(t, "issuer", root)
	weak := pkitest.New(t, "weak", root, func(s *pkitest.Spec) {
		s.Key = pkitest.Must(ecdsa.GenerateKey(elliptic.P224(), rand.Reader))
	})
	rootOf := func(name string, ca *pkitest.CA) *trust.Bundle {
		return pkitest.Must(trust.NewBundle(domain(t, name), 1, []*x509.Certificate{ca.Cert}))
	}
	own := rootOf("cluster.local", pkitest.New(t, "own", nil))
	migrating := pkitest.Must(own.WithMigrationBundles(rootOf("next", root)))
	for want, change := range map[string]func(*IssuerConfig){
		"":                                      func(*IssuerConfig) {},
		"no issuing certificate":                func(c *IssuerConfig) { c.Chain = nil },
		"log ID":                                func(c *IssuerConfig) { c.LogID = MinLogID - 1 },
		"SVID key type":                         func(c *IssuerConfig) { c.SVIDKeyType = RSA },
		"the private key does not belong":       func(c *IssuerConfig) { c.Key = root.Key },
		"issuing key":                           func(c *IssuerConfig) { *c = issuerUnder(t, root, weak) },
		"does not belong to trust domain clust": func(c *IssuerConfig) { c.Bundle = migrating },
		"does not belong to trust domain other": func(c *IssuerConfig) { c.Domain = domain(t, "other") },
	} {
		c := issuerUnder(t, root, issuer)
		change(&c)
		_, err := NewIssuer(c)
		wantError(t, err, want)
	}
}

func TestACrossCertificateWidensNoRoot(t *testing.T) {
	old := pkitest.New(t, "old", nil)
	i := pkitest.Must(NewIssuer(issuerUnder(t, old, old)))
	for want, change := range map[string]func(*pkitest.Spec){
		"":                   func(*pkitest.Spec) {},
		"not a CA":           func(s *pkitest.Spec) { s.IsCA = false },
		"never share":        func(s *pkitest.Spec) { s.URIs = []*url.URL{{Scheme: "spiffe", Host: "other"}} },
		"name constraints":   func(s *pkitest.Spec) { s.PermittedDNSDomains = []string{"example.org"} },
		"has path length 1,": func(s *pkitest.Spec) { s.MaxPathLen = 1 },
	} {
		_, err := i.CrossSign(t.Context(), pkitest.New(t, "new", nil, change).Cert, audit.Requester{})
		wantError(t, err, want)
	}
}

func TestSelfCheckRefusesAChainThatExcludesTheServersNames(t *testing.T) {
	root := pkitest.New(t, "root", nil, func(s *pkitest.Spec) { s.PermittedDNSDomains = []string{"example.org"} })
	i := pkitest.Must(NewIssuer(issuerUnder(t, root, pkitest.New(t, "issuer", root))))
	for name, want := range map[string]string{"ca.example.org": "", "ca.example.net": "names of the server certificate"} {
		wantError(t, i.SelfCheck(ServerProfile().Requiring([]string{name}, nil)), want)
	}
}

func TestInvalidRequestsAreRefused(t *testing.T) {
	i, made, _ := newIssuer(t, CreateConfig{})
	p := profile(t, ProfileConfig{})

	r := webRequest(t)
	r.Attestation = &Attestation{Cluster: "k", Node: "\xff"}
	_, err := i.Prepare(p, r)
	wantError(t, err, "not UTF-8")

	_, err = pkitest.Must(i.Draft(p, webRequest(t))).Issuer(made.IssuerKey)
	wantError(t, err, "not a CA certificate")

	other, _, _ := newIssuer(t, CreateConfig{})
	var b Batch
	wantError(t, b.Add(i, p, webRequest(t)), "")
	wantError(t, b.Add(other, p, webRequest(t)), "different audit logs")

	_, err = Create(t.Context(), CreateConfig{RootTTL: time.Hour, IssuerTTL: 2 * time.Hour})
	wantError(t, err, "exceeds the root lifetime")

	_, err = GenerateKey("dsa")
	wantError(t, err, "dsa")

	wantError(t, p.CheckChoice(P384), "")
	wantError(t, p.CheckChoice(Ed25519), "cannot be chosen")
}

func TestTheSamplersCheckRefusesADamagedCertificate(t *testing.T) {
	i, _, _ := newIssuer(t, CreateConfig{})
	c := pkitest.Must(i.Issue(t.Context(), pkitest.Must(i.Prepare(profile(t, ProfileConfig{}), webRequest(t)))))
	wantError(t, c.check(), "")
	c.DER = slices.Delete(c.DER, 0, 1)
	wantError(t, c.check(), "malformed")
}

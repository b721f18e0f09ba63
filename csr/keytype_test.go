package csr_test

import (
	"context"
	"crypto/x509"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	istio "istio.io/api/security/v1alpha1"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/admission"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// useMLDSA makes the endpoint sign with an ML-DSA issuer of ML-DSA SVIDs, whose chain has n certificates.
func (w *endpoint) useMLDSA(kt ca.KeyType, n int) {
	key := func(s *pkitest.Spec) { s.Key = must(ca.GenerateKey(kt)) }
	issuer := pkitest.New(w.t, "root", nil, key)
	bundle := must(trust.NewBundle(td, 2, []*x509.Certificate{w.made.Root, issuer.Cert}))
	var chain []*x509.Certificate
	for i := range n {
		issuer = pkitest.New(w.t, string(rune('a'+i)), issuer, key)
		chain = slices.Insert(chain, 0, issuer.Cert)
	}
	w.issuer.Store(must(ca.NewIssuer(ca.IssuerConfig{
		Domain: td, Key: issuer.Key, Chain: chain, Bundle: bundle, LogID: ca.MinLogID + 1, Log: w.made.Log, SVIDKeyType: kt,
	})))
}

func TestTheIssuerDecidesTheKeyTypeOfClientsThatOfferAChoice(t *testing.T) {
	all := []string{"p256", "mldsa65", "mldsa87"}
	w := newEndpoint(t)
	denials := 0
	for _, tc := range []struct {
		issuer, key  ca.KeyType
		offered      []string
		reason, want string
	}{
		{ca.P256, ca.P256, all, "", ""},
		{ca.P256, ca.MLDSA65, all, csr.ReasonKeyType, "p256"},
		{ca.P256, ca.MLDSA65, nil, csr.ReasonCSR, ""}, // no gate has allowed it
		{ca.MLDSA65, ca.P256, all, csr.ReasonKeyType, "mldsa65"},
		{ca.MLDSA65, ca.MLDSA65, all, "", ""},
		{ca.MLDSA65, ca.MLDSA65, nil, "", ""},
		{ca.MLDSA65, ca.P256, nil, "", ""}, // a client that offers no choice
		{ca.MLDSA65, ca.MLDSA87, nil, csr.ReasonCSR, ""},
		{ca.MLDSA87, ca.MLDSA65, all, csr.ReasonKeyType, "mldsa87"},
		{ca.MLDSA87, ca.P256, all[:2], "", ""},
		{ca.MLDSA87, ca.MLDSA87, all, "", ""},
	} {
		if tc.issuer != ca.P256 {
			w.useMLDSA(tc.issuer, 1)
		}
		r := &chanceryv1.CertificateRequest{Csr: newCSR(must(ca.GenerateKey(tc.key)), webURI), KeyTypes: tc.offered}
		got := must(w.native(bearer(token(claims{})), r)).GetResults()[0]
		if refusal := got.GetRefusal(); refusal.GetReason() != tc.reason || refusal.GetKeyType() != tc.want {
			t.Errorf("%+v: refusal %v", tc, refusal)
		} else if refusal == nil {
			leaf := must(x509.ParseCertificate(got.GetCertificate().GetChain()[0]))
			if kt := must(ca.TypeOf(leaf.PublicKey)); kt != tc.key {
				t.Errorf("%+v: the leaf has a %s key", tc, kt)
			}
		} else if tc.want == "" {
			denials++
		}
	}
	for _, kt := range []ca.KeyType{ca.P256, ca.MLDSA87} {
		r := &istio.IstioCertificateRequest{Csr: toPEM(newCSR(must(ca.GenerateKey(kt)), webURI))}
		if _, err := w.istio(bearer(token(claims{})), r); err != nil {
			t.Errorf("Istio's API with a %s key: %v", kt, err)
		}
	}
	if got := w.records(audit.Denied); len(got) != denials {
		t.Errorf("the audit log has %d denials; want %d, and none for a change of the key type", len(got), denials)
	}
}

// The response is larger than gRPC's default limit.
func TestAFullBatchOfTheLongestMLDSAChainsReachesTheAgent(t *testing.T) {
	const n = 100
	w := newEndpoint(t, func(_ *endpoint, c *csr.Config) { c.Admission = admission.Config{} })
	w.useMLDSA(ca.MLDSA87, 6)
	id := must(trust.ParseID(webURI))
	key := must(ca.GenerateKey(ca.MLDSA87))
	c := client.New(client.Config{
		Servers: []string{w.addr}, Domain: td, ID: id, KeyTypes: []string{"mldsa87"},
		Roots: func() ([]*x509.Certificate, error) { return []*x509.Certificate{w.made.Root}, nil },
		Token: func(context.Context) (string, error) { return token(claims{}), nil },
	})
	_, _, err := c.Issue(t.Context(), newKey())
	if r, ok := errors.AsType[*client.Refused](err); !ok || r.KeyType() != "mldsa87" {
		t.Fatalf("a P-256 key: %v", err)
	}
	expiring := &trust.Identity{Chain: []*x509.Certificate{{NotAfter: time.Now()}}}
	c.Batches.ExpectRenewals(n)
	var wg sync.WaitGroup
	for range n {
		wg.Go(func() {
			chain, _, err := c.IssueMember(t.Context(), client.MemberRequest{ID: id, Key: key, Current: expiring})
			if err != nil || len(chain) != 7 {
				t.Errorf("%d certificates, %v", len(chain), err)
			}
		})
	}
	wg.Wait()
}

package ca

import (
	"crypto/x509"
	"errors"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/lint"
	"github.com/chancery-project/chancery/trust"
)

func TestAWhollyMLDSAChainPassesLintsAndHandshakes(t *testing.T) {
	for _, kt := range []KeyType{MLDSA65, MLDSA87} {
		key, err := GenerateKey(kt)
		if err != nil {
			t.Fatal(err)
		}
		classical, made, _ := newIssuer(t, CreateConfig{KeyType: kt, IssuerKey: key})
		i, err := NewIssuer(IssuerConfig{
			Domain: classical.domain, Key: key, Chain: []*x509.Certificate{made.Issuer}, Bundle: classical.bundle,
			LogID: MinLogID, Log: classical.log, SVIDKeyType: kt,
		})
		if err != nil {
			t.Fatal(err)
		}
		p := profile(t, ProfileConfig{KeyTypes: []string{"p256"}})
		r := Request{ID: id(t, "spiffe://cluster.local/ns/a/sa/b")}
		if key, err = GenerateKey(kt); err != nil {
			t.Fatal(err)
		}
		r.PublicKey = key.Public()
		if _, err := classical.Prepare(p, r); !errors.Is(err, ErrKey) {
			t.Errorf("%s: an ML-DSA issuer without the opt-in: %v", kt, err)
		}
		leaf, err := issue(t, i, p, r)
		if err == nil {
			err = errors.Join(lint.ZlintCertificate(leaf.Raw), i.SelfCheck(p, ServerProfile()))
		}
		if err != nil {
			t.Fatal(err)
		}
		own, err := trust.NewIdentity(r.ID, []*x509.Certificate{leaf, made.Issuer}, key, i.Bundle(), time.Now())
		if err != nil {
			t.Fatal(err)
		}
		for _, client := range []*trust.Identity{own, tlsIdentity(t, i, "classical")} {
			if err := handshake(t, trust.ServerTLS(func() *trust.Identity { return own }), own.ID, client); err != nil {
				t.Errorf("%s: %v", kt, err)
			}
		}
	}
}

package csr_test

import (
	"crypto/x509"
	"testing"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/rotate"
)

// choosingHost is a machine whose registrations choose a key type.
type choosingHost struct {
	registeredHost
	keyType ca.KeyType
}

func (h choosingHost) Terms(string) (csr.Terms, bool) { return csr.Terms{KeyType: h.keyType}, true }

func TestAnAgentIsAskedForTheChosenKeyTypeOrOneThatTheProfileAccepts(t *testing.T) {
	current := rotate.KeyTypes()
	fewer := []string{"p256", "mldsa65", "mldsa87"}
	for _, tc := range []struct {
		profile             []string
		issuer, chosen, key ca.KeyType
		offered             []string
		reason, want        string
	}{
		{nil, "", "", ca.P256, current, "", ""},
		{nil, "", "", ca.P384, current, csr.ReasonKeyType, "p256"}, // a choice was removed
		{[]string{"rsa"}, "", "", ca.P256, current, csr.ReasonKeyType, "rsa"},
		{[]string{"rsa", "p384"}, "", "", ca.P256, current, csr.ReasonKeyType, "p384"},
		{[]string{"ed25519"}, "", "", ca.P256, current, csr.ReasonKeyType, "ed25519"},
		{[]string{"p384"}, "", "", ca.P384, current, "", ""},
		{[]string{"p384"}, "", "", ca.P256, fewer, csr.ReasonCSR, ""},
		{nil, "", ca.RSA, ca.P256, current, csr.ReasonKeyType, "rsa"},
		{nil, "", ca.RSA, ca.RSA, current, "", ""},
		{nil, "", ca.RSA, ca.P256, fewer, "", ""},
		{nil, "", ca.RSA, ca.MLDSA65, fewer, csr.ReasonKeyType, "p256"},
		{[]string{"p256"}, "", ca.RSA, ca.P256, current, "CHOICE_INVALID", ""},
		{nil, ca.MLDSA65, ca.P384, ca.MLDSA65, current, csr.ReasonKeyType, "p384"},
		{[]string{"p384"}, ca.MLDSA65, "", ca.P384, current, csr.ReasonKeyType, "mldsa65"},
	} {
		w := newEndpoint(t, withRegisteredHost, func(_ *endpoint, c *csr.Config) {
			c.Profile = must(ca.NewProfile("workload", ca.ProfileConfig{KeyTypes: tc.profile}))
			c.Registrations = choosingHost{keyType: tc.chosen}
			c.DerivesNames = func() bool { return true }
		})
		if tc.issuer != "" {
			w.useMLDSA(tc.issuer, 1)
		}
		got := must(w.native(asHost, &chanceryv1.CertificateRequest{
			Csr: newCSR(must(ca.GenerateKey(tc.key)), backupURI), Registration: "backup", KeyTypes: tc.offered,
		})).GetResults()[0]
		if r := got.GetRefusal(); r.GetReason() != tc.reason || r.GetKeyType() != tc.want {
			t.Errorf("%+v: refusal %v", tc, r)
		} else if r == nil {
			leaf := must(x509.ParseCertificate(got.GetCertificate().GetChain()[0]))
			if must(ca.TypeOf(leaf.PublicKey)) != tc.key || leaf.Subject.String() != "CN=spiffe:jobs:nightly:backup" {
				t.Errorf("%+v: the leaf has a %T and the subject %s", tc, leaf.PublicKey, leaf.Subject)
			}
		}
	}
}

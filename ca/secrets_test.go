package ca_test

import (
	"crypto/x509"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/catest"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestSecretIDs(t *testing.T) {
	for _, name := range []string{"db", "db.example.com", "sa", strings.Repeat("a", 253)} {
		id, err := ca.SecretID(catest.Domain, "ns", name)
		namespace, got, ok := ca.SecretOf(id)
		_, _, isWorkload := id.Workload()
		if err != nil || !ok || namespace != "ns" || got != name || isWorkload || !id.Reserved() || ca.IsOwn(id) {
			t.Errorf("%s gives the ID %s (%v), which is that of %q and %q", name, id, err, namespace, got)
		}
	}
	for _, bad := range [][2]string{{"a.b", "c"}, {"a", "x/ns/b/sa/c"}, {"", "a"}, {"a", ""}, {"a", "b c"}} {
		if id, err := ca.SecretID(catest.Domain, bad[0], bad[1]); !errors.Is(err, ca.ErrName) {
			t.Errorf("%q gives %s and %v", bad, id, err)
		}
	}
	for _, path := range []string{"/chancery/server", "/chancery/certificate/a", "/chancery/certificate/a.b/c"} {
		if id := pkitest.Must(trust.ParseID(catest.Domain.URI() + path)); !ca.IsOwn(id) {
			t.Errorf("%s counts as a Secret's", id)
		}
	}
}

func TestSecretProfile(t *testing.T) {
	signer := catest.NewSigner(t, catest.Domain)
	issuer := signer.NewIssuer(1, signer.Root)
	workloads := pkitest.Must(ca.NewProfile("workload", ca.ProfileConfig{}))
	secrets := workloads.ForSecrets(time.Hour)
	id := pkitest.Must(ca.SecretID(catest.Domain, "shop", "db"))
	server := x509.ExtKeyUsageServerAuth
	client := x509.ExtKeyUsageClientAuth
	for _, c := range []struct {
		key  ca.KeyType
		only x509.ExtKeyUsage
		want []x509.ExtKeyUsage
	}{
		{ca.RSA, 0, []x509.ExtKeyUsage{server, client}}, {ca.P384, server, []x509.ExtKeyUsage{server}},
		{ca.Ed25519, client, []x509.ExtKeyUsage{client}},
	} {
		names := []string{"db.shop.svc", "*.db.shop.svc"}
		leaf := catest.Issue(t, issuer, secrets, ca.Request{
			ID: id, PublicKey: pkitest.Must(ca.GenerateKey(c.key)).Public(), DNSNames: names, OnlyUsage: c.only,
		})
		enciphers := leaf.KeyUsage&x509.KeyUsageKeyEncipherment != 0
		if !slices.Equal(leaf.ExtKeyUsage, c.want) || !slices.Equal(leaf.DNSNames, names) ||
			enciphers != (c.key == ca.RSA) {
			t.Errorf("%s: got the usages %v and %v, and the names %v",
				c.key, leaf.KeyUsage, leaf.ExtKeyUsage, leaf.DNSNames)
		}
	}
	workload := pkitest.Must(trust.WorkloadID(catest.Domain, "shop", "db"))
	for name, c := range map[string]struct {
		profile *ca.Profile
		request ca.Request
	}{
		"a workload's ID in a Secret": {secrets, ca.Request{ID: workload}},
		"a Secret's ID for a machine": {workloads.ForMachines(), ca.Request{ID: id}},
		"an SVID with one usage":      {workloads, ca.Request{ID: workload, OnlyUsage: server}},
		"code signing":                {secrets, ca.Request{ID: id, OnlyUsage: x509.ExtKeyUsageCodeSigning}},
	} {
		c.request.PublicKey = pkitest.NewKey().Public()
		if _, err := issuer.Prepare(c.profile, c.request); !errors.Is(err, ca.ErrName) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

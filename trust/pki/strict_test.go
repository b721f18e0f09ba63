package pki_test

import (
	"crypto/x509"
	"encoding/asn1"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// strictTraits matter only to strict verifiers.
var strictTraits = []trait{
	{name: "basicConstraints not critical", apply: func(s spec) {
		s.extend(asn1.ObjectIdentifier{2, 5, 29, 19}, false, struct{ IsCA bool }{true})
	}},
	{name: "keyUsage not critical", apply: func(s spec) {
		s.extend(asn1.ObjectIdentifier{2, 5, 29, 15}, false, asn1.BitString{Bytes: []byte{6}, BitLength: 7})
	}},
	{name: "empty subjectAltName", apply: func(s spec) {
		s.extend(asn1.ObjectIdentifier{2, 5, 29, 17}, false, []int{})
	}},
}

// TestStrictRejectionAgreesWithOpenSSL takes the chains that a server adopts and OpenSSL accepts. Exactly those that
// fail with -x509_strict must have a rejection.
func TestStrictRejectionAgreesWithOpenSSL(t *testing.T) {
	openssl := testenv.Program(t, "openssl")
	log := pkitest.Must(audit.Open(filepath.Join(t.TempDir(), "audit.jsonl")))
	defer log.Close()
	samples := singles(t)
	for _, tr := range strictTraits {
		for _, tiers := range [][][]trait{{{tr}}, {{tr}, nil, nil}, {nil, {tr}, nil}, {nil, nil, {tr}}} {
			samples = append(samples, generate(t, tiers))
		}
	}
	verdicts := map[bool]int{}
	for _, s := range samples {
		verify := func(flags ...string) ([]byte, error) {
			cmd := exec.Command(openssl, slices.Concat([]string{"verify", "-no-CApath", "-no-CAstore"}, flags,
				[]string{"-CAfile", "root-cert.pem", "-untrusted", "presented.pem", "leaf.pem"})...)
			cmd.Dir = s.dir
			return cmd.CombinedOutput()
		}
		if s.plugIn(t, log); s.ours != nil {
			continue
		}
		out, strictErr := verify("-x509_strict")
		if strictErr != nil {
			if _, err := verify(); err != nil {
				continue // see TestDifferential
			}
		}
		set := pkitest.Must(plugged.Read(s.dir, plugged.CACerts))
		path := pkitest.Must(pki.Verify(set.Chain, set.Roots, pki.Names{}, time.Now()))
		named := slices.ContainsFunc(path, func(c *x509.Certificate) bool { return pki.StrictRejection(c) != "" })
		if verdicts[named]++; named != (strictErr != nil) {
			t.Errorf("%s: we name it: %v; OpenSSL: %s", s.name, named, out)
		}
	}
	t.Logf("%d chains are rejected, and %d accepted", verdicts[true], verdicts[false])
	if verdicts[true] < 10 || verdicts[false] < 10 {
		t.Error("the samples are too one-sided to show much")
	}
}

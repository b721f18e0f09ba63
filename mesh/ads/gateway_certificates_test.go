package ads

import (
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestOnlyAValidCertificateIsPassedOn(t *testing.T) {
	const day = 24 * time.Hour
	for _, c := range []struct {
		from, until      time.Duration
		between, problem string
		passed           bool
		usage            x509.KeyUsage
	}{
		{-day, 89 * day, "\r\n", "", true, 0},
		{-85 * day, 5 * day, "\n", "expires at", true, 0},
		{-90 * day, -day, "\n", "expired at", false, 0},
		{day, 90 * day, "\n", "not valid before", false, 0},
		{-day, 89 * day, "", "no line break", false, 0},
		{-day, 89 * day, "\n", "", true, x509.KeyUsageDigitalSignature | x509.KeyUsageKeyEncipherment},
		{-day, 89 * day, "\n", "digitalSignature", false, x509.KeyUsageKeyEncipherment},
	} {
		ca := pkitest.New(t, "a", nil, func(s *pkitest.Spec) {
			s.KeyUsage = c.usage
			s.NotBefore = time.Now().Add(c.from)
			s.NotAfter = time.Now().Add(c.until)
		})
		block := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca.Cert.Raw}))
		k := CertificateWatcher{Dirs: []string{t.TempDir()}, Sources: []string{t.TempDir() + "/0.json"}, Mode: 0o600}
		for name, text := range map[string]string{
			"tls.crt": block + strings.TrimSpace(block) + c.between + block, "tls.key": pkitest.KeyPEM(ca.Key),
		} {
			if err := os.WriteFile(filepath.Join(k.Dirs[0], name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		problem := k.check()
		_, err := os.Stat(k.Sources[0])
		if !strings.Contains(problem, c.problem) || (problem == "") != (c.problem == "") || (err == nil) != c.passed {
			t.Errorf("%+v: got %q, %v", c, problem, err)
		}
	}
}

package https

import (
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/internal/lib/pki/pkitest"
)

func TestOnlyAValidCertificateIsPassedOn(t *testing.T) {
	const day = 24 * time.Hour
	for _, c := range []struct {
		from, until      time.Duration
		between, problem string
		passed           bool
	}{
		{-day, 89 * day, "\r\n", "", true},
		{-85 * day, 5 * day, "\n", "expires at", true},
		{-90 * day, -day, "\n", "expired at", false},
		{day, 90 * day, "\n", "not valid before", false},
		{-day, 89 * day, "", "no line break", false},
	} {
		ca := pkitest.New(t, "a", nil, func(s *pkitest.Spec) {
			s.NotBefore = time.Now().Add(c.from)
			s.NotAfter = time.Now().Add(c.until)
		})
		block := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca.Cert.Raw}))
		k := Watcher{Dirs: []string{t.TempDir()}, Sources: []string{t.TempDir() + "/0.json"}, Mode: 0o600}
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

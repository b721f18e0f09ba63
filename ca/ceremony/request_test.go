package ceremony

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/parent"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestRequest(t *testing.T) {
	const signing = `trustDomain: example.org
auditLog: audit.jsonl
output: made
existing: [{name: root, certificate: old/old-root.pem, key: old/old-root-key.pem}]
steps:
- {name: issuer, kind: issuer, by: root, key: {request: issuer.csr}, notAfter: 2001-01-01T00:00:00Z}
`
	key := pkitest.Must(ca.GenerateKey(ca.P256))
	request := func(domain string) []byte {
		return pkitest.Must(parent.Request(pkitest.Must(trust.ParseDomain(domain)), key))
	}
	der := request("example.org")
	damaged := request("example.org")
	damaged[len(damaged)-1] ^= 1
	text := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der}))
	for name, c := range map[string]struct{ file, more, refusal string }{
		"PEM":            {file: text},
		"from Windows":   {file: "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n")},
		"DER":            {file: string(der)},
		"another domain": {file: string(request("other.org")), refusal: "asks for"},
		"damaged":        {file: string(damaged), refusal: "signature is invalid"},
		"a key":          {file: pkitest.KeyPEM(key), refusal: "PRIVATE KEY"},
		"as a signer": {
			file: text, more: "- {name: crl, kind: crl, by: issuer, number: 1, nextUpdate: 2000-02-01}\n", refusal: "from a request",
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				pkitest.Must(hold(t, dir, old, true))
				pkitest.Must(0, os.WriteFile(filepath.Join(dir, "issuer.csr"), []byte(c.file), 0o644))
				_, err := hold(t, dir, signing+c.more, true)
				if err != nil || c.refusal != "" {
					if c.refusal == "" || !strings.Contains(fmt.Sprint(err), c.refusal) {
						t.Fatalf("got %v; want %q", err, c.refusal)
					}
					return
				}
				read := func(name string) []*x509.Certificate {
					return pkitest.Must(trust.ParseCertificates(pkitest.Must(os.ReadFile(filepath.Join(dir, name)))))
				}
				td := pkitest.Must(trust.ParseDomain("example.org"))
				bundle := pkitest.Must(trust.NewBundle(td, 1, read("old/old-root.pem")))
				if _, err := parent.Check(td, key.Public(), read("made/issuer.pem"), bundle, time.Now()); err != nil {
					t.Errorf("an import would fail: %v", err)
				}
			})
		})
	}
}

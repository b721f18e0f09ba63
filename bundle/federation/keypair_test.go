package federation

import (
	"os"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestEndpointReadsOpenSSLsMLDSAKeys(t *testing.T) {
	read := func(name string) []byte { return must(os.ReadFile("../../trust/pki/testdata/mldsa/" + name + ".pem")) }
	key := read("44-seed-priv")
	web := pkitest.New(t, "web", nil, func(s *pkitest.Spec) { s.Key = must(trust.ParseKey(key)) })
	certificate := []byte(pkitest.PEM(web))
	both := []byte(string(key) + string(certificate))
	for _, files := range [][2][]byte{{certificate, key}, {both, both}} {
		if pair, err := parsePair(files[0], files[1]); err != nil || !pair.Leaf.Equal(web.Cert) {
			t.Errorf("got another certificate, or %v", err)
		}
	}
	for name, want := range map[string]string{"44-priv-only": "without its seed", "65-seed-priv": "does not match"} {
		if _, err := parsePair(certificate, read(name)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v; want %q", name, err, want)
		}
	}
}

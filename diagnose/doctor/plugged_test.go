package doctor

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// pluggedFiles makes a CA in the layout of Istio's cacerts.
func pluggedFiles(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	td, err := trust.ParseDomain("cluster.local")
	if err != nil {
		t.Fatal(err)
	}
	log, err := audit.Open(filepath.Join(t.TempDir(), "audit.jsonl"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	key, err := ca.GenerateKey(ca.P256)
	if err != nil {
		t.Fatal(err)
	}
	made, err := ca.Create(t.Context(), ca.CreateConfig{Domain: td, LogID: ca.MinLogID, Log: log, IssuerKey: key})
	if err != nil {
		t.Fatal(err)
	}
	pem, err := trust.EncodeKey(key)
	if err != nil {
		t.Fatal(err)
	}
	for name, data := range map[string][]byte{
		"ca-cert.pem": trust.EncodeCertificates(made.Issuer), "ca-key.pem": pem, "cert-chain.pem": nil, "root-cert.pem": trust.EncodeCertificates(made.Root),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func TestFilesConstrainedToTheDomainAfterAMigration(t *testing.T) {
	p := newServerDir(t, serverConfig)
	root := pkitest.New(t, "root", nil)
	issuer := pkitest.New(t, "issuer", root, func(s *pkitest.Spec) { s.PermittedURIDomains = []string{"mesh.example"} })
	for name, text := range pkitest.CACerts([]*pkitest.CA{issuer}, root) {
		p.write("testca/"+name, text, 0o600)
	}
	p.write("server.yaml", serverConfig+"issuer: {cacerts: testca}\n", 0o600)
	settings := pkitest.Must(server.Load(p.path("server.yaml"), nil))
	td := settings.Storage.Domain()
	doc := document.New()
	p.must(doc.Add(td, document.KindRoot, document.Key{}, nil, root.Cert))
	for present, usable := range map[string]bool{"": false, "mesh.example": true} {
		doc.State(td).Domain = present
		e := &exam{settings: settings, now: time.Now()}
		if got := e.plugged(doc, td) != nil; got != usable {
			t.Errorf("with the current domain %q, the files are usable: %t", present, got)
		}
	}
}

func TestIssuerOfAnotherDomain(t *testing.T) {
	p := newServerDir(t, serverConfig)
	p.write("server.yaml", serverConfig+"issuers: [{identity: 'spiffe://other/ns/a/sa/b', maxLifetime: 1h}]\n", 0o600)
	if _, got := p.examine(true, time.Now()); !slices.Contains(got, "critical config.wrong-domain") {
		t.Errorf("found %v", got)
	}
}

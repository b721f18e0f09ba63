package machine

import (
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"math/big"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/satoken/tokentest"
	"github.com/chancery-project/chancery/machine/join"
	"github.com/chancery-project/chancery/machine/proof"
	"github.com/chancery-project/chancery/test/wait"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// issuer is a local OIDC issuer. It also plays GCE's metadata server and the token service of GitHub Actions.
type issuer struct {
	t   *testing.T
	url string
}

func newIssuer(t *testing.T) *issuer {
	mux := http.NewServeMux()
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	i := &issuer{t, server.URL}
	keys := tokentest.KeySet(t, "p256")
	mux.HandleFunc("/.well-known/openid-configuration", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"issuer": %q, "jwks_uri": %q}`, i.url, i.url+"/keys")
	})
	mux.HandleFunc("/keys", func(w http.ResponseWriter, _ *http.Request) { w.Write(keys) })
	mux.HandleFunc("/computeMetadata/v1/instance/service-accounts/default/identity",
		func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprint(w, i.sign(tokentest.Set("aud", r.FormValue("audience"))))
		})
	mux.HandleFunc("/actions", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, `{"value": %q}`, i.sign(tokentest.Set("aud", r.FormValue("audience"))))
	})
	return i
}

func (i *issuer) config() string {
	return strings.ReplaceAll(`machines:
  methods:
  - name: gce
    group: web
    oidc: {issuer: URL, audiences: [chancery], claims: {project: shop}, name: "{instance}", id: "/gce/{project}"}
  - name: ci
    oidc: {issuer: URL, audiences: [chancery], claims: {project: shop}}
  - name: brief
    lifetime: 6s
    oidc: {issuer: URL, audiences: [chancery], claims: {project: shop}}
`, "URL", fmt.Sprintf("%q", i.url))
}

func (i *issuer) sign(changes ...func(tokentest.Object)) string {
	claims := tokentest.Object{
		"iss": i.url, "aud": "chancery", "sub": "account-1", "exp": time.Now().Add(time.Hour).Unix(),
		"jti": rand.Text(), "project": "shop", "instance": "web-1",
	}
	for _, change := range changes {
		change(claims)
	}
	return tokentest.Sign(i.t, "p256", "p256", jose.ES256, claims)
}

// file returns the flag for a new token.
func (i *issuer) file(changes ...func(tokentest.Object)) string {
	return "--oidc-token-file " + tokentest.File(i.t, []byte(i.sign(changes...)+"\n"))
}

func TestOIDCEnrollment(t *testing.T) {
	t.Parallel()
	i := newIssuer(t)
	s := start(t, i.config())
	gce := s.method("gce")
	ci := s.method("ci")
	token := i.file()
	first := mustJoin(t, gce+token)
	if got := s.machines(); len(got) != 1 || got[0].Name != "web-1" || got[0].Group != "web" ||
		s.mustSVID(first).ID.String() != "spiffe://example.org/gce/shop" {
		t.Errorf("enrolled %+v", got)
	}
	s.refusesJoin(csr.ReasonTokenReplayed, gce+token)
	s.refusesJoin(csr.ReasonTokenReplayed, ci+token)
	s.refusesJoin(csr.ReasonTokenExpired, gce+i.file(tokentest.Set("exp", time.Now().Unix()-1)))
	s.refusesJoin(csr.ReasonTokenAudience, gce+i.file(tokentest.Set("aud", "vault")))
	s.refusesJoin(csr.ReasonTokenIssuer, gce+i.file(tokentest.Set("iss", "https://other.example")))
	s.refusesJoin(proof.ReasonClaim, gce+i.file(tokentest.Set("project", "other")))
	s.refusesJoin(csr.ReasonEnrollMethod, s.method("aws")+i.file())

	// Only the same subject takes a name over, and only from the same method.
	s.refusesJoin(csr.ReasonMachineName, gce+i.file(tokentest.Set("sub", "account-2")))
	mustJoin(t, s.token("--name db").Token)
	s.refusesJoin(csr.ReasonMachineName, gce+i.file(tokentest.Set("instance", "db")))
	reinstalled := mustJoin(t, gce+i.file())
	s.mustSVID(reinstalled)
	s.refusesSVID(csr.ReasonMachineUnknown, first)

	// An eviction blocks that VM by any method, but not the other VMs of its service account.
	if out := s.run("machine evict web-1"); !strings.Contains(out, "account-1 can enroll only by method gce") {
		t.Errorf("evict said: %s", out)
	}
	s.refusesJoin(csr.ReasonMachineEvicted, gce+i.file())
	s.refusesJoin(csr.ReasonMachineEvicted, ci+i.file())
	mustJoin(t, gce+i.file(tokentest.Set("instance", "web-2")))
	if out := s.run("machine list"); !strings.Contains(out, "web-1  gce     account-1") {
		t.Errorf("the eviction is not listed:\n%s", out)
	}
	s.run("machine allow web-1")
	s.mustSVID(mustJoin(t, gce+i.file()))
}

func TestEvictingAJobSparesItsRepository(t *testing.T) {
	t.Parallel()
	i := newIssuer(t)
	s := start(t, i.config()+fmt.Sprintf("  - {name: runs, lifetime: 1h, oidc: {issuer: %q, audiences: [chancery], "+
		"claims: {project: shop}, name: '{instance}'}}\n", i.url))
	ci := s.method("ci")
	runs := s.method("runs")
	token := i.file()
	job := mustJoin(t, ci+token)
	parallelJob := mustJoin(t, ci+i.file())
	if out := s.run("machine evict " + job.Name); !strings.Contains(out, "subject account-1 is not blocked") {
		t.Errorf("evict said: %s", out)
	}
	s.refusesSVID(csr.ReasonMachineUnknown, job)
	s.refusesJoin(csr.ReasonTokenReplayed, ci+token)
	if out := s.run("machine list"); strings.Contains(out, "Blocked") {
		t.Errorf("a block remains:\n%s", out)
	}

	// A job with a name of its own loses only that.
	s.run("machine evict " + mustJoin(t, runs+i.file()).Name)
	s.refusesJoin(csr.ReasonMachineEvicted, runs+i.file())
	mustJoin(t, ci+i.file())

	// On request the block covers every method, even the job's own.
	named := mustJoin(t, runs+i.file(tokentest.Set("instance", "run-2")))
	if out := s.run("machine evict --block-subject " + named.Name); !strings.Contains(out, "its subject account-1.") {
		t.Errorf("evict said: %s", out)
	}
	s.mustSVID(parallelJob)
	s.refusesJoin(csr.ReasonMachineEvicted, ci+i.file())
	s.refusesJoin(csr.ReasonMachineEvicted, runs+i.file(tokentest.Set("instance", "run-3")))
	mustJoin(t, ci+i.file(tokentest.Set("sub", "account-2")))
	s.run("machine allow " + named.Name)
	mustJoin(t, ci+i.file())
}

func TestEnrollmentFollowsTheProfile(t *testing.T) {
	t.Parallel()
	i := newIssuer(t)
	s := start(t, i.config()+"profile: {idPaths: [/gce/*]}\n")
	token := i.file()
	s.refusesJoin(csr.ReasonIdentity, s.method("ci")+token)
	s.mustSVID(mustJoin(t, s.method("gce")+token)) // the refusal did not spend the token
}

func TestTokensFromGCEAndGitHubActions(t *testing.T) {
	i := newIssuer(t)
	s := start(t, i.config())
	t.Setenv("GCE_METADATA_HOST", strings.TrimPrefix(i.url, "http://"))
	t.Setenv("ACTIONS_ID_TOKEN_REQUEST_URL", i.url+"/actions")
	t.Setenv("ACTIONS_ID_TOKEN_REQUEST_TOKEN", "secret")
	s.mustSVID(mustJoin(t, s.method("gce")+"--gce"))
	s.mustSVID(mustJoin(t, "--method ci --github-actions --server "+s.addr+" --server-roots "+s.settings.Storage.RootsFile()))
	s.refusesJoin(csr.ReasonTokenAudience, s.method("gce")+"--gce --oidc-audience vault")
}

func TestEnrollmentWithALifetimeExpires(t *testing.T) {
	t.Parallel()
	i := newIssuer(t)
	s := start(t, i.config())
	m := mustJoin(t, s.method("brief")+i.file())
	s.mustSVID(m)
	wait.Until(t, "the enrollment expires", func() bool { return time.Now().After(m.Expires) })
	s.refusesSVID(csr.ReasonMachineUnknown, m)
	dir := filepath.Dir(m.RootsFile())
	if _, err := join.Load(dir); !errors.Is(err, join.ErrNotEnrolled) || len(s.machines()) != 0 {
		t.Errorf("got %v and %+v", err, s.machines())
	}
	_, err := joinIn(t, dir, s.method("ci")+i.file())
	check(t, err)
}

// hostCertificate returns the flags for a new certificate and its key.
func hostCertificate(t *testing.T, by *pkitest.CA, name, unit string, notAfter time.Duration) string {
	key := tokentest.Keys()["p256"]
	der := pkitest.Must(x509.CreateCertificate(rand.Reader, &x509.Certificate{
		SerialNumber: big.NewInt(time.Now().UnixNano()), KeyUsage: x509.KeyUsageDigitalSignature,
		Subject:   pkix.Name{CommonName: name, OrganizationalUnit: []string{unit}},
		NotBefore: time.Now().Add(-2 * time.Hour), NotAfter: time.Now().Add(notAfter),
	}, by.Cert, key.Public(), by.Key))
	return "--certificate " + tokentest.File(t, trust.EncodeCertificates(pkitest.Must(x509.ParseCertificate(der)))) +
		" --key " + tokentest.File(t, []byte(pkitest.KeyPEM(key)))
}

func TestX509Enrollment(t *testing.T) {
	t.Parallel()
	root := pkitest.New(t, "corp", nil)
	s := start(t, fmt.Sprintf("machines: {methods: [{name: corp, x509: {roots: %q, claims: {subject.ou: db}}}]}\n",
		tokentest.File(t, []byte(pkitest.PEM(root)))))
	corp := s.method("corp")
	certificate := hostCertificate(t, root, "db-1", "db", time.Hour)
	first := mustJoin(t, corp+certificate)
	s.mustSVID(first)
	s.refusesJoin(proof.ReasonCertificateExpired, corp+hostCertificate(t, root, "db-2", "db", -time.Hour))
	s.refusesJoin(proof.ReasonClaim, corp+hostCertificate(t, root, "db-2", "web", time.Hour))
	s.refusesJoin(proof.ReasonCertificate,
		corp+hostCertificate(t, pkitest.New(t, "corp", nil), "db-2", "db", time.Hour))
	s.refusesJoin(csr.ReasonEnrollMethod, corp+"--oidc-token-file "+tokentest.File(t, []byte("a.b.c")))

	reinstalled := mustJoin(t, corp+certificate)
	s.mustSVID(reinstalled)
	s.refusesSVID(csr.ReasonMachineUnknown, first)

	s.run("machine evict " + first.Name)
	s.refusesJoin(csr.ReasonMachineEvicted, corp+certificate)
	s.refusesJoin(csr.ReasonMachineEvicted, corp+hostCertificate(t, root, "db-1", "db", 2*time.Hour))
	mustJoin(t, corp+hostCertificate(t, root, "db-2", "db", time.Hour))
	s.run("machine allow " + first.Name)
	s.mustSVID(mustJoin(t, corp+certificate))
}

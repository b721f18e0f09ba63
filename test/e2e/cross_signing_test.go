package e2e

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// crossSigningCA is a server with plugged-in files, an agent, and verifiers that each trust one root.
type crossSigningCA struct {
	t         *testing.T
	dir       string
	old, next *pkitest.CA
	server    *Server
	pod       Pod
	envoys    map[*pkitest.CA]*Envoy
}

func newCrossSigningCA(t *testing.T) *crossSigningCA {
	Tool(t, "envoy")
	testenv.Program(t, "openssl")
	return &crossSigningCA{
		t: t, dir: t.TempDir(), old: pkitest.New(t, "old", nil), next: pkitest.New(t, "new", nil),
		pod:    Pod{Namespace: "foo", Name: "web", UID: "u", ServiceAccount: "web", ServiceAccountUID: "u", Node: "n"},
		envoys: map[*pkitest.CA]*Envoy{},
	}
}

func (w *crossSigningCA) plug(chain []*pkitest.CA, roots ...*pkitest.CA) {
	mountSecret(w.t, filepath.Join(w.dir, "ca"), pkitest.CACerts(chain, roots...))
}

func (w *crossSigningCA) rootFile(root *pkitest.CA) string {
	return filepath.Join(w.dir, root.Cert.Subject.CommonName+".pem")
}

func (w *crossSigningCA) start() {
	const issuer = "https://cluster.test"
	t := w.t
	key := pkitest.Must(rsa.GenerateKey(rand.Reader, 2048))
	jwks, _ := json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: key.Public(), KeyID: "k", Use: "sig"}}})
	cluster := clusterYAML{Name: "k", Issuer: issuer, Audiences: []string{audience}, JWKSFile: w.dir + "/jwks.json"}
	writeFile(t, cluster.JWKSFile, string(jwks), 0o600)
	w.server = NewServer(t, serverYAML{
		Clusters: []clusterYAML{cluster}, Issuer: map[string]string{"cacerts": filepath.Join(w.dir, "ca")},
		Profile: map[string]string{"defaultTTL": "20s"},
	})
	w.server.Start(t)
	w.server.WaitReady(t)
	token := signRS256(t, key, "k", (&Kube{&apiserver.Server{Issuer: issuer}}).Claims(w.pod, audience))
	agent := StartAgent(t, w.server, AgentConfig{Pod: w.pod, Token: token, TTL: 20 * time.Second})
	agent.WaitLog(t, waitTimeout, "identity renewed")
	StartChancery(t, "watch", w.dir, "svid", "watch", "--socket", agent.Socket, "--write", "tls",
		"--format", "combined")
	own := pkitest.Must(pkitest.Must(newTestCA("envoy")).issueFor(t.TempDir(), "api", nil, w.old.Cert.Subject,
		"spiffe://"+trustDomain+"/ns/foo/sa/api"))
	for _, root := range []*pkitest.CA{w.old, w.next} {
		writeFile(t, w.rootFile(root), pkitest.PEM(root), 0o600)
		w.envoys[root] = StartServerEnvoy(t, EnvoyConfig{
			Name: root.Cert.Subject.CommonName, Files: &certFiles{own.Cert, own.Key, w.rootFile(root)},
			PeerURI: w.pod.SPIFFEID(trustDomain), Upstream: StartEcho(t),
		})
	}
	for _, envoy := range w.envoys {
		envoy.WaitReady(t)
	}
}

// verdicts returns what Go, OpenSSL and Envoy make of the workload's chain if they trust only one root.
func (w *crossSigningCA) verdicts(root *pkitest.CA) (map[string]error, error) {
	text, err := os.ReadFile(filepath.Join(w.dir, "tls", "svid_combined.pem"))
	if err != nil {
		return nil, err
	}
	svid := pkitest.Must(tls.X509KeyPair(text, text))
	file := filepath.Join(w.dir, "checked.pem")
	writeFile(w.t, file, string(text), 0o600)
	options := x509.VerifyOptions{Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool()}
	options.Roots.AddCert(root.Cert)
	options.Intermediates.AppendCertsFromPEM(text)
	all := map[string]error{}
	_, all["Go"] = svid.Leaf.Verify(options)
	all["OpenSSL"] = exec.Command("openssl", "verify", "-CAfile", w.rootFile(root), "-untrusted", file, file).Run()
	client := http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{
		DisableKeepAlives: true, TLSClientConfig: &tls.Config{
			InsecureSkipVerify:   true, // only Envoy's check is tested
			GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &svid, nil },
		},
	}}
	response, err := client.Get("https://" + w.envoys[root].Listen)
	if all["Envoy"] = err; err == nil {
		response.Body.Close()
	}
	return all, nil
}

// accepted waits until all verifiers accept the chain with the given roots, and reject it with the other.
func (w *crossSigningCA) accepted(old, next bool) {
	w.t.Helper()
	Eventually(w.t, waitTimeout, "the verifiers agree", func() error {
		for root, want := range map[*pkitest.CA]bool{w.old: old, w.next: next} {
			all, err := w.verdicts(root)
			for name, verdict := range all {
				if (verdict == nil) != want {
					err = errors.Join(err, fmt.Errorf("%s with %s: %v", name, root.Cert.Subject, verdict))
				}
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

func (w *crossSigningCA) reaches(text string) {
	w.t.Helper()
	Eventually(w.t, waitTimeout, "the rotation has "+text, func() error {
		if out := MustRun(w.t, "rotate", "status", "-o", "json", "-c", w.server.Config); !strings.Contains(out, text) {
			return errors.New(out)
		}
		return nil
	})
}

func TestCrossSignedRootWithRealVerifiers(t *testing.T) {
	t.Parallel()
	w := newCrossSigningCA(t)
	chain := []*pkitest.CA{pkitest.New(t, "issuer", w.next), pkitest.New(t, "", w.old, pkitest.Renews(w.next))}
	w.plug(chain, w.old, w.next)
	w.start()
	w.accepted(true, true)
}

func TestCrossSigningThroughARotationWithRealVerifiers(t *testing.T) {
	if !process.Full() {
		t.Skip("takes two minutes; set CHANCERY_FULL=1")
	}
	t.Parallel()
	for name, form := range map[string]struct {
		chains     func(t *testing.T, old, next *pkitest.CA) (before, after []*pkitest.CA)
		early, old bool // the new root verifies the first chain; the old root verifies the second
	}{
		"the old root certifies the new": {func(t *testing.T, old, next *pkitest.CA) (_, _ []*pkitest.CA) {
			chain := []*pkitest.CA{pkitest.New(t, "issuer", next), pkitest.New(t, "", old, pkitest.Renews(next))}
			return chain, chain
		}, true, true},
		"the new root certifies the old": {func(t *testing.T, old, next *pkitest.CA) (_, _ []*pkitest.CA) {
			return []*pkitest.CA{pkitest.New(t, "issuer", old), pkitest.New(t, "", next, pkitest.Renews(old))},
				[]*pkitest.CA{pkitest.New(t, "next issuer", next)}
		}, true, false},
		"the new root certifies the issuer": {func(t *testing.T, old, next *pkitest.CA) (_, _ []*pkitest.CA) {
			issuer := pkitest.New(t, "issuer", old)
			return []*pkitest.CA{issuer}, []*pkitest.CA{pkitest.New(t, "", next, pkitest.Renews(issuer))}
		}, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newCrossSigningCA(t)
			before, after := form.chains(t, w.old, w.next)
			w.plug(before, w.old)
			w.start()
			w.accepted(true, form.early)
			w.plug(before, w.old, w.next)
			w.reaches(`"toRoot"`)
			w.accepted(true, form.early)
			w.plug(after, w.old, w.next)
			w.reaches(`"phase": "reissue"`)
			w.accepted(form.old, true)
			w.plug(after, w.next)
			w.reaches(`"outcome": "done"`)
			w.accepted(form.old, true)
		})
	}
}

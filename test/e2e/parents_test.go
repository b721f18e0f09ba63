package e2e

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"

	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
)

// parentsDoc returns the code block of docs/move-in/existing-ca.md that is in the language and contains word.
func parentsDoc(t *testing.T, language, word string) string {
	t.Helper()
	page := readFile(t, filepath.Join(repoRoot(t), "docs/move-in/existing-ca.md"))
	for i, block := range strings.Split(page, "```") {
		if text, ok := strings.CutPrefix(block, language+"\n"); ok && i%2 == 1 && strings.Contains(text, word) {
			return text
		}
	}
	t.Fatalf("existing-ca.md has no block of %s with %q", language, word)
	return ""
}

// startParented starts a server whose issuer is signed by a parent, under a root that is pinned.
func startParented(t *testing.T, cfg serverYAML, roots ...*testCA) *Server {
	t.Helper()
	file := filepath.Join(t.TempDir(), "root.pem")
	writeFile(t, file, certsPEM(roots...), 0o600)
	return startParentedFile(t, cfg, file)
}

func startParentedFile(t *testing.T, cfg serverYAML, rootFile string) *Server {
	t.Helper()
	s := NewServer(t, cfg, "--root", rootFile)
	s.Start(t)
	return s
}

// issuersSoFar counts the issuers that a server has used since it was created. It matches the whole msg field, because
// "issuer in use" also appears in an error: cfssl rounds to minutes, so a new issuer may expire together with the
// current one, and is then rejected and requested again.
func (s *Server) issuersSoFar() int { return strings.Count(s.Log(), `msg="issuer in use"`) }

func (s *Server) waitIssuers(t *testing.T, n int) {
	t.Helper()
	s.WaitFor(t, waitTimeout, fmt.Sprintf("has had %d issuers", n), func() error {
		if have := s.issuersSoFar(); have < n {
			return fmt.Errorf("it has had %d", have)
		}
		return nil
	})
}

// parentUp returns chancery_ca_parent_up of a server: "0", "1", or "" before the first request.
func (s *Server) parentUp(t *testing.T) string {
	t.Helper()
	for _, line := range s.Metric(t, "chancery_ca_parent_up{") {
		_, value, _ := strings.Cut(line, "} ")
		return value
	}
	return ""
}

// staysReady polls /readyz. The returned function stops polling and fails the test if any poll failed.
func (s *Server) staysReady(t *testing.T) (done func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	var n int
	var failed error
	url := "http://" + s.Metrics + "/readyz"
	wg.Go(func() {
		for ctx.Err() == nil {
			if _, err := httpGet(http.DefaultClient, url); err != nil && failed == nil {
				failed = err
			}
			n++
			time.Sleep(pollEvery)
		}
	})
	return func() {
		t.Helper()
		cancel()
		wg.Wait()
		if failed != nil {
			t.Errorf("asked %d times, the server was not ready once: %v", n, failed)
		}
	}
}

// outage takes the parent CA down right after it has signed an issuer, and brings it back once a renewal has failed.
// The server must keep issuing, stay ready and report the failure.
func outage(t *testing.T, s *Server, ask Ask, away, back func()) {
	t.Helper()
	ready := s.staysReady(t)
	conn := s.Dial(t)
	have := s.issuersSoFar()
	away()
	before := strings.Count(s.Log(), "issuer renewal by the parent CA failed")
	s.WaitFor(t, waitTimeout, "has tried to renew its issuer", func() error {
		mustIssue(t, conn, "while the parent is away", ask)
		if n := strings.Count(s.Log(), "issuer renewal by the parent CA failed"); n == before {
			return errors.New("not yet")
		}
		return nil
	})
	if up := s.parentUp(t); up != "0" {
		t.Errorf("chancery_ca_parent_up is %q", up)
	}
	back()
	s.waitIssuers(t, have+1)
	mustIssue(t, conn, "after the parent is back", ask)
	process.Within(t, 10*time.Second, "the server says that its parent is up", func() error {
		if up := s.parentUp(t); up != "1" {
			return fmt.Errorf("chancery_ca_parent_up is %q", up)
		}
		return nil
	})
	ready()
}

// verifiesUnder checks that a chain issued by the server verifies against the roots in a file.
func verifiesUnder(t *testing.T, s *Server, ask Ask, rootsFile string) {
	t.Helper()
	chain, err := ask.Create(t.Context(), s.Dial(t))
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	middle := x509.NewCertPool()
	data, err := os.ReadFile(rootsFile)
	if err != nil || !roots.AppendCertsFromPEM(data) {
		t.Fatalf("reading %s: %v", rootsFile, err)
	}
	middle.AppendCertsFromPEM([]byte(strings.Join(chain[1:len(chain)-1], "\n")))
	leaf := parsePEMCert(t, []byte(chain[0]))
	if _, err := leaf.Verify(x509.VerifyOptions{Roots: roots, Intermediates: middle, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}); err != nil {
		t.Error(err)
	}
}

// TestParentChancery checks a downstream CA whose parent is another Chancery server. No request fails while its issuer
// is renewed under load, or when the parent is killed before the next renewal. An identity that the parent does not
// list gets no issuer.
func TestParentChancery(t *testing.T) {
	t.Parallel()
	k := SharedKube(t)
	ns := k.Namespace(t, "parent")
	east := k.RunPod(t, ns, "east", "east-1", "node-a")
	stranger := k.RunPod(t, ns, "stranger", "stranger-1", "node-a")
	web := k.RunPod(t, ns, "web", "web-1", "node-a")
	cluster := k.StaticCluster(t)
	above := NewServer(t, serverYAML{Clusters: []clusterYAML{cluster}, Issuers: []map[string]any{{"identity": east.SPIFFEID(trustDomain), "maxLifetime": "24s"}}})
	above.Start(t)
	above.WaitReady(t)
	below := func(pod Pod) *Server {
		token := filepath.Join(t.TempDir(), "token")
		WriteToken(t, token, k.BoundToken(t, pod, time.Hour, audience))
		return startParentedFile(t, serverYAML{Clusters: []clusterYAML{cluster}, Parent: map[string]any{"lifetime": "24s", "chancery": map[string]any{
			"server": above.Listen, "serverRoots": above.Roots, "cluster": "Kubernetes", "tokenFile": token,
		}}}, above.Roots)
	}
	refused := below(stranger)
	refused.WaitLog(t, waitTimeout, "it is not listed under issuers")
	if _, err := httpGet(http.DefaultClient, "http://"+refused.Metrics+"/readyz"); err == nil {
		t.Error("a server without an issuer says that it is ready")
	}
	refused.Kill()

	server := below(east)
	server.WaitReady(t)
	ask := Ask{Token: k.BoundToken(t, web, time.Hour, audience)}
	got := issueContinuously(t, server, ask)
	ready := server.staysReady(t)
	have := server.issuersSoFar()
	server.waitIssuers(t, have+1)
	above.Kill()
	server.WaitLog(t, waitTimeout, "issuer renewal by the parent CA failed; the current issuer remains active")
	before, _ := got.soFar()
	Eventually(t, waitTimeout, "certificates are issued while the parent is away", func() error {
		if now, _ := got.soFar(); len(now) < len(before)+50 {
			return fmt.Errorf("%d", len(now)-len(before))
		}
		return nil
	})
	above.Start(t)
	server.waitIssuers(t, have+2)
	ready()
	serials, err := got.soFar()
	t.Logf("%d certificates, %d issuers", len(serials), server.issuersSoFar())
	if err != nil {
		t.Errorf("a request failed: %v", err)
	}
	verifiesUnder(t, server, ask, above.Roots)
	lines, _ := above.Audit(t, func(a auditLine) bool {
		return a.Event == "intent" && a.Requester.SPIFFEID == east.SPIFFEID(trustDomain)
	})
	if len(lines) < 3 {
		t.Errorf("the parent's audit log tells of %d issuers", len(lines))
	}
}

// TestParentFiles checks that a file-based parent CA signs short-lived issuers. If the parent is unusable for longer
// than an issuer's lifetime, the server becomes unready, reports why, and recovers by itself.
func TestParentFiles(t *testing.T) {
	t.Parallel()
	k := SharedKube(t)
	pod := k.RunPod(t, k.Namespace(t, "parent"), "web", "web-1", "node-a")
	root := authority(t, "e2e root", rsa2048(t), nil)
	above := authority(t, "e2e parent", p256(t), root)
	dir := t.TempDir()
	mountSecret(t, dir, tlsSecret.files(above, nil, root))
	server := startParented(t, serverYAML{
		Clusters: []clusterYAML{k.StaticCluster(t)}, Parent: map[string]any{"lifetime": "12s", "files": map[string]any{"tls": dir}},
	}, root)
	server.WaitReady(t)
	ask := Ask{Token: k.BoundToken(t, pod, time.Hour, audience)}
	verifiesUnder(t, server, ask, server.Roots)
	server.waitIssuers(t, 3)
	// Ignore the exit code: status reports these short, mostly backdated lifetimes as close to expiry.
	if out, _, _ := Run(t, "", "status", "--verbose", "-c", server.Config); !strings.Contains(out, "renewed by: parent") {
		t.Errorf("status does not tell who renews the issuer:\n%s", out)
	}

	foreign := authority(t, "foreign root", p256(t), nil)
	mountSecret(t, dir, tlsSecret.files(authority(t, "foreign parent", p256(t), foreign), nil, foreign))
	server.WaitLog(t, waitTimeout, "does not lead to a root")
	server.WaitLog(t, waitTimeout, "the parent CA did not provide one")
	if _, err := httpGet(http.DefaultClient, "http://"+server.Metrics+"/readyz"); err == nil || !strings.Contains(err.Error(), "parent files") {
		t.Errorf("without an issuer /readyz says: %v", err)
	}
	other := authority(t, "another parent", p256(t), root) // under the same root
	mountSecret(t, dir, tlsSecret.files(other, nil, root))
	server.WaitReady(t)
	Eventually(t, waitTimeout, "certificates are issued again", func() error {
		_, err := ask.Create(t.Context(), server.Dial(t))
		return err
	})
	verifiesUnder(t, server, ask, server.Roots)
	server.Kill() // stay down until the issuer expires, so that the next start requests a new one
	have := server.issuersSoFar()
	Eventually(t, waitTimeout, "the issuer has ended", func() error {
		var shown struct {
			Domains []struct {
				Authorities []struct {
					Kind, State string
					NotAfter    time.Time
				}
			}
		}
		if err := json.Unmarshal([]byte(MustRun(t, "authority", "show", "-c", server.Config, "-o", "json")), &shown); err != nil {
			t.Fatal(err)
		}
		for _, a := range shown.Domains[0].Authorities {
			if a.Kind == "issuer" && a.State == "active" && time.Now().Before(a.NotAfter) {
				return fmt.Errorf("not before %s", a.NotAfter)
			}
		}
		return nil
	})
	server.Start(t)
	server.WaitReady(t)
	if server.issuersSoFar() <= have {
		t.Error("the server started with an issuer that has ended")
	}
}

// TestParentCFSSL checks that a real multirootca 1.7.1 signs issuers, over TLS and with authentication. It computes the
// expiry from the backdated NotBefore in whole minutes, so the issuers here last one to two minutes.
func TestParentCFSSL(t *testing.T) {
	t.Parallel()
	path := Tool(t, "multirootca")
	k := SharedKube(t)
	pod := k.RunPod(t, k.Namespace(t, "parent"), "web", "web-1", "node-a")
	root := authority(t, "e2e root", p256(t), nil)
	above := authority(t, "e2e cfssl", p256(t), root)
	dir := t.TempDir()
	const key, wrong = "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff", "ffeeddccbbaa99887766554433221100ffeeddccbbaa99887766554433221100"
	for name, text := range map[string]string{
		"ca.pem": certsPEM(above), "ca.key": keyPEM(above.key), "chain.pem": certsPEM(above),
		"roots.ini":   fmt.Sprintf("[mesh]\nprivate = file://%s/ca.key\ncertificate = %[1]s/ca.pem\nconfig = %[1]s/config.json\n", dir),
		"config.json": strings.NewReplacer("/etc/cfssl/auth.key", filepath.Join(dir, "there.key"), "168h", "150s").Replace(parentsDoc(t, "json", "auth_keys")),
		"there.key":   key + "\n", "auth.key": wrong,
	} {
		writeFile(t, filepath.Join(dir, name), text, 0o600)
	}
	tlsCA := authority(t, "e2e TLS", p256(t), nil)
	serving, err := tlsCA.issue(dir, "serving", pkix.Name{CommonName: "multirootca"}, "127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	port, err := freePort()
	if err != nil {
		t.Fatal(err)
	}
	address := fmt.Sprintf("127.0.0.1:%d", port)
	var remote *Process
	start := func() {
		remote = StartProcess(t, ProcessConfig{Name: "multirootca", Path: path, Dir: dir, Log: filepath.Join(dir, "multirootca.log"),
			Args: []string{"-a", address, "-roots", "roots.ini", "-tls-cert", serving.Cert, "-tls-key", serving.Key}})
	}
	start()
	server := startParented(t, serverYAML{
		Clusters: []clusterYAML{k.StaticCluster(t)}, Profile: map[string]string{"defaultTTL": "10s"},
		Parent: map[string]any{"cfssl": map[string]any{
			"address": "https://" + address, "roots": serving.Root, "label": "mesh", "profile": "issuer",
			"authKeyFile": filepath.Join(dir, "auth.key"), "chainFile": filepath.Join(dir, "chain.pem"),
		}},
	}, root)
	server.WaitLog(t, waitTimeout, "invalid token")
	writeFile(t, filepath.Join(dir, "auth.key"), key+"\n", 0o600)
	server.WaitReady(t)
	ask := Ask{Token: k.BoundToken(t, pod, time.Hour, audience)}
	verifiesUnder(t, server, ask, server.Roots)
	outage(t, server, ask, func() { remote.Kill() }, start)
	if log := server.Log(); strings.Contains(log, key) || strings.Contains(log, wrong) {
		t.Error("the log shows the auth key")
	}
}

// openbao is a real OpenBao.
type openbao struct {
	*Process
	address string
	roots   string // file
	client  *http.Client
	token   string // root token
	unseal  string
	policy  string
	config  ProcessConfig
}

// startOpenBao starts an OpenBao whose PKI engine holds a test CA.
func startOpenBao(t *testing.T, above, root *testCA) *openbao {
	t.Helper()
	b := startEmptyOpenBao(t)
	b.mount(t, "pki")
	b.must(t, "pki/config/ca", map[string]any{"pem_bundle": keyPEM(above.key) + certsPEM(above, root)}, nil)
	return b
}

// mount enables a PKI engine, and adds the documented rules for it to the policy "chancery".
func (b *openbao) mount(t *testing.T, name string) {
	t.Helper()
	b.must(t, "sys/mounts/"+name, map[string]any{"type": "pki", "config": map[string]any{"max_lease_ttl": "87600h"}}, nil)
	b.policy += strings.ReplaceAll(parentsDoc(t, "hcl", "sign-intermediate"), `"pki/`, `"`+name+"/")
	b.must(t, "sys/policies/acl/chancery", map[string]any{"policy": b.policy}, nil)
}

// vaultTool returns OpenBao, or HashiCorp's Vault in the stage that has it.
func vaultTool(t *testing.T) string {
	if slices.Contains(strings.Fields(os.Getenv("CHANCERY_STAGE_TOOLS")), "vault") {
		return Tool(t, "vault/bin/vault")
	}
	return Tool(t, "bao")
}

func startEmptyOpenBao(t *testing.T) *openbao {
	t.Helper()
	path := vaultTool(t)
	dir := t.TempDir()
	tlsCA := authority(t, "e2e TLS", p256(t), nil)
	serving, err := tlsCA.issue(dir, "serving", pkix.Name{CommonName: "openbao"}, "127.0.0.1", "vault.example")
	if err != nil {
		t.Fatal(err)
	}
	port, err := freePort()
	if err != nil {
		t.Fatal(err)
	}
	clusterPort, err := freePort()
	if err != nil {
		t.Fatal(err)
	}
	b := &openbao{address: fmt.Sprintf("https://127.0.0.1:%d", port), roots: serving.Root}
	pool := x509.NewCertPool()
	pool.AddCert(tlsCA.cert)
	b.client = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: pool}, DisableKeepAlives: true}, Timeout: 20 * time.Second}
	data := filepath.Join(dir, "data")
	if err := os.Mkdir(data, 0o700); err != nil {
		t.Fatal(err)
	}
	writeFile(t, filepath.Join(dir, "bao.hcl"), fmt.Sprintf(`storage "raft" {
  path = %q
  node_id = "one"
}
listener "tcp" {
  address = "127.0.0.1:%d"
  cluster_address = "127.0.0.1:%d"
  tls_cert_file = %q
  tls_key_file = %q
}
disable_mlock = true
api_addr = %q
cluster_addr = "https://127.0.0.1:%[3]d"
`, data, port, clusterPort, serving.Cert, serving.Key, b.address), 0o600)
	b.config = ProcessConfig{Name: "openbao", Path: path, Args: []string{"server", "-config", filepath.Join(dir, "bao.hcl")}, Dir: dir, Log: filepath.Join(dir, "bao.log")}
	b.Process = StartProcess(t, b.config)
	var made struct {
		Keys  []string `json:"keys_base64"`
		Token string   `json:"root_token"`
	}
	b.WaitFor(t, waitTimeout, "is initialised", func() error {
		return b.call("PUT", "sys/init", map[string]any{"secret_shares": 1, "secret_threshold": 1}, &made)
	})
	b.token = made.Token
	b.unseal = made.Keys[0]
	b.open(t)
	return b
}

// open unseals it, also after a kill.
func (b *openbao) open(t *testing.T) {
	t.Helper()
	b.WaitFor(t, waitTimeout, "is unsealed", func() error {
		var state struct {
			Sealed bool `json:"sealed"`
		}
		if err := b.call("PUT", "sys/unseal", map[string]any{"key": b.unseal}, &state); err != nil || state.Sealed {
			return fmt.Errorf("sealed: %v, %w", state.Sealed, err)
		}
		return b.call("GET", "sys/health", nil, nil) // it has become active
	})
}

func (b *openbao) call(method, path string, in, out any) error {
	body, err := json.Marshal(in)
	if err != nil {
		return err
	}
	req, err := http.NewRequest(method, b.address+"/v1/"+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("X-Vault-Token", b.token)
	resp, err := b.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	if err != nil {
		return err
	}
	if resp.StatusCode >= 300 {
		return fmt.Errorf("%s %s: %s: %s", method, path, resp.Status, data)
	}
	if out == nil {
		return nil
	}
	return json.Unmarshal(data, out)
}

func (b *openbao) must(t *testing.T, path string, in, out any) {
	t.Helper()
	if err := b.call("POST", path, in, out); err != nil {
		t.Fatal(err)
	}
}

// appRole enables the approle method, and returns the settings of a parent that uses it.
func (b *openbao) appRole(t *testing.T) map[string]any {
	t.Helper()
	b.must(t, "sys/auth/approle", map[string]any{"type": "approle"}, nil)
	b.must(t, "auth/approle/role/chancery", map[string]any{"policies": "chancery", "role_id": "mesh"}, nil)
	b.must(t, "auth/approle/role/chancery/custom-secret-id", map[string]any{"secret_id": "s3cret"}, nil)
	file := filepath.Join(t.TempDir(), "secret-id")
	writeFile(t, file, "s3cret\n", 0o600)
	return map[string]any{"appRole": map[string]any{"roleId": "mesh", "secretIdFile": file}}
}

// certLogin is like appRole for the cert method.
func (b *openbao) certLogin(t *testing.T) map[string]any {
	t.Helper()
	key := p256(t)
	own := authority(t, "chancery", key, nil)
	certificate := string(trust.EncodeCertificates(own.cert))
	keyPEM, err := trust.EncodeKey(key)
	if err != nil {
		t.Fatal(err)
	}
	b.must(t, "sys/auth/cert", map[string]any{"type": "cert"}, nil)
	b.must(t, "auth/cert/certs/chancery", map[string]any{"policies": "chancery", "certificate": certificate}, nil)
	certFile := filepath.Join(t.TempDir(), "client.pem")
	keyFile := filepath.Join(t.TempDir(), "client.key")
	writeFile(t, certFile, certificate, 0o644)
	writeFile(t, keyFile, string(keyPEM), 0o600)
	return map[string]any{"cert": map[string]any{}, "clientCertificate": certFile, "clientKey": keyFile}
}

// tokenFile creates a token that may sign issuers and renew itself, and returns its file.
func (b *openbao) tokenFile(t *testing.T) string {
	t.Helper()
	var made struct {
		Auth struct {
			Token string `json:"client_token"`
		} `json:"auth"`
	}
	b.must(t, "auth/token/create", map[string]any{"policies": []string{"chancery"}, "period": "1h"}, &made)
	file := filepath.Join(t.TempDir(), "token")
	writeFile(t, file, made.Auth.Token, 0o600)
	return file
}

// TestParentOpenBao checks that a real OpenBao signs issuers, and that the server copes when OpenBao is killed,
// restarts sealed and is unsealed, or hangs.
func TestParentOpenBao(t *testing.T) {
	t.Parallel()
	vaultTool(t)
	k := SharedKube(t)
	ns := k.Namespace(t, "parent")
	pod := k.RunPod(t, ns, "web", "web-1", "node-a")
	root := authority(t, "e2e root", p256(t), nil)
	bao := startOpenBao(t, authority(t, "e2e openbao", p256(t), root), root)
	tokenFile := bao.tokenFile(t)
	config := func(lifetime string, vault map[string]any) serverYAML {
		vault["address"] = bao.address
		vault["roots"] = bao.roots
		return serverYAML{Clusters: []clusterYAML{k.StaticCluster(t)}, Parent: map[string]any{"lifetime": lifetime, "vault": vault}}
	}
	server := startParented(t, config("40s", map[string]any{"tokenFile": tokenFile}), root)
	server.WaitReady(t)
	ask := Ask{Token: k.BoundToken(t, pod, time.Hour, audience)}
	verifiesUnder(t, server, ask, server.Roots)

	// Log in with a service account token, which OpenBao verifies by a TokenReview in the real cluster. This config
	// also names the PKI engine's issuer.
	k.KubeconfigFor(t, ns, "reviewer", reviewTokens)
	reviewer, err := k.RequestToken(t.Context(), ns, "reviewer", authenticationv1.TokenRequestSpec{})
	if err != nil {
		t.Fatal(err)
	}
	ca, err := os.ReadFile(k.CAFile)
	if err != nil {
		t.Fatal(err)
	}
	bao.must(t, "sys/auth/kubernetes", map[string]any{"type": "kubernetes"}, nil)
	bao.must(t, "auth/kubernetes/config", map[string]any{
		"kubernetes_host": k.URL, "kubernetes_ca_cert": string(ca), "token_reviewer_jwt": reviewer, "disable_local_ca_jwt": true,
	}, nil)
	bao.must(t, "auth/kubernetes/role/chancery", map[string]any{
		"bound_service_account_names": "web", "bound_service_account_namespaces": ns, "policies": "chancery", "ttl": "10m", "audience": "bao",
	}, nil)
	jwt := filepath.Join(t.TempDir(), "jwt")
	WriteToken(t, jwt, k.BoundToken(t, pod, time.Hour, "bao"))
	byAccount := startParented(t, config("1h", map[string]any{"issuer": "default", "kubernetes": map[string]any{"role": "chancery", "tokenFile": jwt}}), root)
	byAccount.WaitReady(t)
	verifiesUnder(t, byAccount, ask, byAccount.Roots)
	for _, login := range []map[string]any{bao.appRole(t), bao.certLogin(t)} {
		s := startParented(t, config("1h", login), root)
		s.WaitReady(t)
		verifiesUnder(t, s, ask, s.Roots)
		s.Kill()
	}
	foreign := startParented(t, config("1h", map[string]any{"tokenFile": tokenFile}), authority(t, "another root", p256(t), nil))
	foreign.WaitLog(t, waitTimeout, "does not lead to a root")
	foreign.Kill()

	outage(t, server, ask, func() { bao.Kill() }, func() {
		bao.Process = StartProcess(t, bao.config)
		bao.open(t)
	})
	outage(t, server, ask, func() { bao.Signal(syscall.SIGSTOP) }, func() { bao.Signal(syscall.SIGCONT) })
	token, err := os.ReadFile(tokenFile)
	if err != nil {
		t.Fatal(err)
	}
	if strings.Contains(server.Log(), string(token)) {
		t.Error("the log shows the token")
	}
}

package e2e

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
)

// operator runs commands with an environment of their own, and no access to the server's files.
type operator struct {
	t   *testing.T
	env []string
}

func remoteOperator(t *testing.T, s *Server, env ...string) operator {
	addrs, err := process.ReadAddresses(filepath.Join(s.Dir, s.yaml.AddrFile))
	if err != nil {
		t.Fatal(err)
	}
	return operator{t, append(env, "CHANCERY_ADMIN=tls://"+addrs["admin"])}
}

func (o operator) try(args ...string) (string, error) {
	binary := ChanceryBinary(o.t)
	ctx, cancel := context.WithTimeout(o.t.Context(), 2*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, binary, args...)
	cmd.Env = o.env
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// run runs a command that must succeed and print want.
func (o operator) run(want string, args ...string) {
	o.t.Helper()
	if out, err := o.try(args...); err != nil || !strings.Contains(out, want) {
		o.t.Fatalf("chancery %s: %v; want %q in:\n%s", strings.Join(args, " "), err, want, out)
	}
}

func (o operator) refused(want string, args ...string) {
	o.t.Helper()
	if out, err := o.try(args...); err == nil || !strings.Contains(out, want) {
		o.t.Errorf("chancery %s: %v; want a failure with %q in:\n%s", strings.Join(args, " "), err, want, out)
	}
}

func TestRemoteAdminRotatesTheRoot(t *testing.T) {
	t.Parallel()
	const aliceID, victorID = "spiffe://" + trustDomain + "/admin/alice", "spiffe://" + trustDomain + "/admin/victor"
	s := NewServer(t, serverYAML{
		AdminListen: "127.0.0.1:0", Admins: []string{aliceID}, Viewers: []string{victorID}, IssuanceLog: "log",
	})
	s.Start(t)
	s.WaitReady(t)
	home := t.TempDir()
	aliceDir := filepath.Join(home, "alice")
	victorDir := filepath.Join(home, "victor")
	csr := filepath.Join(home, "csr")
	MustRun(t, "admin-cert", "create", "/admin/alice", "--write", aliceDir, "--ttl", "8h", "-c", s.Config)
	alice := remoteOperator(t, s, "CHANCERY_ADMIN_CREDENTIALS="+aliceDir)
	victor := remoteOperator(t, s)
	alice.run(aliceID, "whoami")
	victor.refused("needs a client certificate", "whoami")

	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	der, _ := x509.CreateCertificateRequest(rand.Reader, new(x509.CertificateRequest), key)
	writeFile(t, csr, "\ufeff"+strings.ReplaceAll(csrPEM(der), "\n", "\r\n"), 0o600)
	alice.run("(viewer)", "admin-cert", "create", victorID, "--csr", csr, "--write", victorDir)
	alice.refused("another identity", "admin-cert", "create", victorID, "--write", aliceDir)
	keyPEM, _ := trust.EncodeKey(key)
	writeFile(t, filepath.Join(victorDir, "svid_key.pem"), string(keyPEM), 0o600)
	victor.run(`"role": "viewer"`, "whoami", "-o", "json", "--admin-credentials", victorDir)
	victor.env = append(victor.env, "CHANCERY_ADMIN_CREDENTIALS="+victorDir)
	victor.run(trustDomain, "status")
	victor.refused("needs the role admin", "rotate", "start", "--root")

	oldRoots, _ := os.ReadFile(s.Roots)
	alice.run("Using the server at tls://", "rotate", "start", "--root")
	alice.run("", "rotate", "status", "-w") // the viewer is idle
	alice.run(`"outcome": "done"`, "rotate", "status", "-o", "json")
	alice.run(`"actor": "`+aliceID, "rotate", "status", "-o", "json")
	victor.run(victorID, "whoami")
	if roots, err := os.ReadFile(filepath.Join(aliceDir, "bundle.pem")); err != nil ||
		strings.Count(string(roots), "BEGIN") != 1 || string(roots) == string(oldRoots) {
		t.Errorf("the admin's roots are not just the new one (%v):\n%s", err, roots)
	}

	alice.run("(admin)", "admin-cert", "create", "/admin/alice", "--write", aliceDir)
	alice.run("", "revoke", victorID)
	victor.refused("is revoked", "whoami")
	lines, _ := s.Audit(t, func(auditLine) bool { return true })
	for _, want := range []auditLine{
		{Event: "admin", Actor: aliceID, Detail: "rotat"}, {Event: "admin", Actor: aliceID, Detail: "revok"},
		{Event: "denied", Actor: victorID, Detail: "StartRotation"},
	} {
		if !slices.ContainsFunc(lines, func(l auditLine) bool {
			return l.Event == want.Event && l.Actor == want.Actor && strings.Contains(l.Detail, want.Detail)
		}) {
			t.Errorf("the audit log has no %s record of %s with %q", want.Event, want.Actor, want.Detail)
		}
	}
}

// A CI job with an SVID from the Workload API runs a migration, which changes its own identity.
func TestRemoteAdminWithAnAgentMigrates(t *testing.T) {
	t.Parallel()
	const issuer = "https://cluster.test"
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	jwks, _ := json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: key.Public(), KeyID: "k", Use: "sig"}}})
	cluster := clusterYAML{Name: "k", Issuer: issuer, Audiences: []string{audience}, JWKSFile: t.TempDir() + "/jwks.json"}
	writeFile(t, cluster.JWKSFile, string(jwks), 0o600)
	pod := Pod{Namespace: "ci", Name: "job", UID: "job", ServiceAccount: "job", ServiceAccountUID: "job", Node: "n"}
	s := NewServer(t, serverYAML{
		AdminListen: "127.0.0.1:0", Clusters: []clusterYAML{cluster}, Admins: []string{pod.SPIFFEID(trustDomain)},
	})
	s.Start(t)
	s.WaitReady(t)
	s.WaitLog(t, waitTimeout, "a service account is an admin")
	token := signRS256(t, key, "k", (&Kube{&apiserver.Server{Issuer: issuer}}).Claims(pod, audience))
	agent := StartAgent(t, s, AgentConfig{Pod: pod, Token: token, TTL: 20 * time.Second})
	agent.WaitLog(t, waitTimeout, "identity renewed")

	remoteOperator(t, s, "SPIFFE_ENDPOINT_SOCKET=unix://"+s.Dir+"/none").refused("cannot get an SVID", "whoami")
	job := remoteOperator(t, s, "SPIFFE_ENDPOINT_SOCKET=unix://"+agent.Socket)
	job.run(pod.SPIFFEID(trustDomain), "whoami")
	job.run("", "trust", "migrate", "start", "--to", "new.example", "--namespace", "ci")
	Eventually(t, waitTimeout, "the job moves before the server does", func() error {
		if out, _ := job.try("whoami"); !strings.Contains(out, pod.SPIFFEID("new.example")) {
			return errors.New(out)
		}
		return nil
	})
	job.run("", "trust", "migrate", "issue", "--share", "100")
	job.run("", "trust", "migrate", "status", "-w")
	job.run(`"trustDomain": "new.example"`, "whoami", "-o", "json")
}

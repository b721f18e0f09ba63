package e2e

import (
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
)

// smallMesh is a server whose agents authenticate with tokens that the test signs.
type smallMesh struct {
	*Server
	t      *testing.T
	tokens *parts.Tokens
}

func startSmallMesh(t *testing.T, keys any) *smallMesh {
	t.Helper()
	jwks := filepath.Join(t.TempDir(), "jwks.json")
	tokens, err := parts.NewTokens(jwks)
	if err != nil {
		t.Fatal(err)
	}
	s := NewServer(t, serverYAML{Clusters: []clusterYAML{{
		Name: parts.ClusterName, Issuer: parts.TokenIssuer, Audiences: []string{parts.TokenAudience}, JWKSFile: jwks,
	}}})
	s.yaml.Keys = keys // for the next root only
	s.writeConfig(t)
	s.Start(t)
	s.WaitReady(t)
	return &smallMesh{s, t, tokens}
}

func (m *smallMesh) agent(namespace, name string) (id string, _ *Agent) {
	m.t.Helper()
	pod := Pod{Namespace: namespace, Name: name + "-1", ServiceAccount: name, Node: "node-a"}
	w, err := m.tokens.Pod(pod.Namespace, pod.ServiceAccount, pod.Name, pod.Node)
	if err != nil {
		m.t.Fatal(err)
	}
	return w.ID, StartAgent(m.t, m.Server, AgentConfig{Pod: pod, Token: w.Token, TTL: time.Hour})
}

func (m *smallMesh) rotate(args ...string) string {
	m.t.Helper()
	return MustRun(m.t, append(append([]string{"rotate"}, args...), "-c", m.Config)...)
}

// awaitGate waits until a gate is the only one that holds a phase, and returns the ID of the rotation's new issuer.
func (m *smallMesh) awaitGate(phase, gate string) (issuer string) {
	m.t.Helper()
	Eventually(m.t, waitTimeout, "only gate "+gate+" holds phase "+phase, func() error {
		var s struct {
			Rotation struct {
				Phase, ToIssuer string
				Gates           []struct {
					Name   string
					Passed bool
				}
			}
		}
		text := m.rotate("status", "-o", "json")
		if err := json.Unmarshal([]byte(text), &s); err != nil {
			return err
		}
		waiting := s.Rotation.Phase
		for _, g := range s.Rotation.Gates {
			if !g.Passed {
				waiting += " " + g.Name
			}
		}
		if issuer = s.Rotation.ToIssuer; waiting != phase+" "+gate {
			return fmt.Errorf("%s", text)
		}
		return nil
	})
	return issuer
}

// traffic sends requests from one new pod to another, through the newest Envoy.
func (m *smallMesh) traffic(fromNamespace, toNamespace string) (_ *Load, from, to *Agent) {
	t := m.t
	web, from := m.agent(fromNamespace, "web")
	api, to := m.agent(toNamespace, "api")
	inbound := StartServerEnvoy(t, EnvoyConfig{Name: "inbound", SDSSocket: to.Socket, PeerURI: web, Upstream: StartEcho(t)})
	inbound.WaitReady(t)
	outbound := StartClientEnvoy(t, EnvoyConfig{Name: "outbound", SDSSocket: from.Socket, PeerURI: api, Upstream: inbound.Listen})
	outbound.WaitReady(t)
	load := StartLoad(t, LoadConfig{Addr: outbound.Listen, Rate: 20, Limit: 5 * time.Minute})
	waitForHandshakes(t, load)
	return load, from, to
}

// oldEnvoy starts a server Envoy of the oldest supported version.
func oldEnvoy(t *testing.T, cfg EnvoyConfig) *Envoy {
	dir := t.TempDir()
	admin := filepath.Join(dir, "admin-address")
	e := &Envoy{Process: StartProcess(t, ProcessConfig{Name: cfg.Name, Path: Tool(t, process.OldestEnvoy), Args: []string{
		"--config-path", writeBootstrap(t, dir, cfg, serverBootstrap), "--admin-address-path", admin,
		"--use-dynamic-base-id", "--concurrency", "1", "--log-level", "warning", "--service-node", cfg.Name,
		"--service-cluster", "e2e",
	}})}
	e.waitAdmin(t, admin)
	return e
}

func mustMention(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing from:\n%s", part, text)
		}
	}
}

// Envoy 1.36 acknowledges an ML-DSA root, but cannot verify anything under it.
func TestRotationWaitsForOldEnvoy(t *testing.T) {
	t.Parallel()
	skipUnlessFull(t)
	Tool(t, "envoy")
	Tool(t, process.OldestEnvoy)
	m := startSmallMesh(t, map[string]string{"type": "mldsa65"})
	load, webAgent, _ := m.traffic("shop", "shop")
	legacy, legacyAgent := m.agent("shop", "legacy")
	config := EnvoyConfig{
		Name: "legacy", SDSSocket: legacyAgent.Socket, PeerURI: "spiffe://" + trustDomain + "/ns/shop/sa/web",
		Upstream: StartEcho(t),
	}
	old := oldEnvoy(t, config)
	old.WaitReady(t)
	toOld := StartClientEnvoy(t, EnvoyConfig{Name: "to-legacy", SDSSocket: webAgent.Socket, PeerURI: legacy, Upstream: old.Listen})
	toOld.WaitReady(t)

	const named = "Envoy 1.36 rejects ML-DSA-65 roots: pod shop/legacy-1"
	Eventually(t, waitTimeout, "the plan names the old Envoy", func() error {
		if plan := m.rotate("plan", "--root"); !strings.Contains(plan, named) ||
			!strings.Contains(plan, "from P-256 roots to ML-DSA-65 roots") || strings.Contains(plan, "shop/web-1") {
			return fmt.Errorf("%s", plan)
		}
		return nil
	})
	t.Log(m.rotate("plan", "--root"))
	m.rotate("start", "--root", "--now")
	m.awaitGate("distribute", "verifiers")
	t.Log(m.rotate("status"))
	mustMention(t, m.rotate("status"), named)
	mustMention(t, m.rotate("status", "-o", "json"), `"unverified"`, `"pod": "shop/legacy-1"`)
	mustMention(t, m.rotate("override", "verifiers", "--dry-run"), named)
	if _, err := Request(toOld.Listen, true); err != nil {
		t.Errorf("while the rotation waits, a request to the old Envoy fails: %v", err)
	}

	old.Kill()
	m.rotate("status", "-w")
	if roots := rootsOf(t, m.Server); len(roots) != 1 || roots[0].PublicKeyAlgorithm != x509.MLDSA ||
		strings.Contains(m.rotate("status"), "overridden") {
		t.Errorf("the rotation did not reach the ML-DSA root by itself:\n%s", m.rotate("status"))
	}
	waitForHandshakes(t, load)
	load.Stop()
	noneLost(t, load, "over the rotation")

	oldEnvoy(t, config)
	Eventually(t, waitTimeout, "status reports an old Envoy that starts afterwards", func() error {
		if out, _, _ := Run(t, "", "status", "-o", "json", "-c", m.Config); !strings.Contains(out, "chain.unsupported") ||
			!strings.Contains(out, named) {
			return fmt.Errorf("%s", out)
		}
		return nil
	})
}

func TestRootRotationStartsWithANamespace(t *testing.T) {
	t.Parallel()
	skipUnlessFull(t)
	Tool(t, "envoy")
	m := startSmallMesh(t, nil)
	mustMention(t, m.rotate("plan", "--root", "--namespace", "canary"), "3. issue", "start --root --namespace canary")
	m.rotate("start", "--root", "--now", "--namespace", "canary")
	successor := m.awaitGate("issue", "share")
	t.Log(m.rotate("status"))
	mustMention(t, m.rotate("status"), "new root: issued to namespaces canary", "chancery rotate issue --share")

	load, _, _ := m.traffic("canary", "shop")
	// Asking an agent would make this process a consumer that the rotation waits for.
	audit, err := os.ReadFile(filepath.Join(m.Dir, m.yaml.AuditLog))
	moved := map[string]bool{}
	for line := range strings.Lines(string(audit)) {
		var a struct {
			ID     string `json:"spiffe_id"`
			Issuer string
		}
		if json.Unmarshal([]byte(line), &a) == nil && a.Issuer == successor && strings.Contains(a.ID, "/ns/") {
			moved[a.ID] = true
		}
	}
	if len(moved) != 1 || !moved["spiffe://"+trustDomain+"/ns/canary/sa/web"] {
		t.Fatalf("the new issuer has signed for %v (%v); want only the canary", moved, err)
	}
	m.rotate("issue", "--share", "100")
	m.rotate("status", "-w")
	waitForHandshakes(t, load)
	load.Stop()
	noneLost(t, load, "over the rotation")
}

func rootsOf(t *testing.T, s *Server) []*x509.Certificate {
	t.Helper()
	roots, err := parseCerts([]byte(MustRun(t, "authority", "show", "-o", "pem", "-c", s.Config)))
	if err != nil {
		t.Fatal(err)
	}
	return roots
}

// waitForHandshakes waits until ten more requests have passed on new connections.
func waitForHandshakes(t *testing.T, load *Load) {
	t.Helper()
	want := load.Report().FreshOK + 10
	Eventually(t, waitTimeout, "requests pass on new connections", func() error {
		if r := load.Report(); r.FreshOK < want {
			return errors.New(r.String())
		}
		return nil
	})
}

package e2e

import (
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/test/bench/parts"
)

// TestMainJob is what `make test` shows of the binary. Two workloads get SVIDs for their tokens, their Envoys talk
// mutual TLS, and one command replaces the root without losing a request. It needs no tool but Envoy.
func TestMainJob(t *testing.T) {
	t.Parallel()
	Tool(t, "envoy")
	jwks := filepath.Join(t.TempDir(), "jwks.json")
	tokens, err := parts.NewTokens(jwks)
	if err != nil {
		t.Fatal(err)
	}
	server := StartServer(t, clusterYAML{
		Name: parts.ClusterName, Issuer: parts.TokenIssuer, Audiences: []string{parts.TokenAudience}, JWKSFile: jwks,
	})
	start := func(name string) (id string, agent *Agent) {
		pod := Pod{Namespace: "shop", Name: name + "-1", ServiceAccount: name, Node: "node-a"}
		w, err := tokens.Pod(pod.Namespace, pod.ServiceAccount, pod.Name, pod.Node)
		if err != nil {
			t.Fatal(err)
		}
		return w.ID, StartAgent(t, server, AgentConfig{Pod: pod, Token: w.Token, TTL: time.Hour})
	}
	web, webAgent := start("web")
	api, apiAgent := start("api")

	inbound := StartServerEnvoy(t, EnvoyConfig{
		Name: "inbound", SDSSocket: apiAgent.Socket, PeerURI: web, Upstream: StartEcho(t),
	})
	inbound.WaitReady(t, time.Minute)
	outbound := StartClientEnvoy(t, EnvoyConfig{
		Name: "outbound", SDSSocket: webAgent.Socket, PeerURI: api, Upstream: inbound.Listen,
	})
	outbound.WaitReady(t, time.Minute)
	refusedByPeer(t, "server", StartClientEnvoy(t, EnvoyConfig{
		Name: "is-other", SDSSocket: apiAgent.Socket, PeerURI: api, Upstream: inbound.Listen,
	}), "listener.127.0.0.1_0.ssl.fail_verify_san", inbound)
	load := StartLoad(t, LoadConfig{Addr: outbound.Listen, Rate: 100, Limit: 5 * time.Minute})
	waitForHandshakes(t, load)

	before := rootsOf(t, server)
	MustRun(t, "rotate", "start", "--root", "--now", "-c", server.Config)
	MustRun(t, "rotate", "status", "-w", "-c", server.Config)
	var status struct {
		Past []struct {
			Outcome   string
			Overrides []any
		}
	}
	text := MustRun(t, "rotate", "status", "-o", "json", "-c", server.Config)
	if err := json.Unmarshal([]byte(text), &status); err != nil ||
		len(status.Past) != 1 || status.Past[0].Outcome != "done" || len(status.Past[0].Overrides) > 0 {
		t.Fatalf("the rotation did not finish by itself (%v): %s", err, text)
	}
	after := rootsOf(t, server)
	if len(after) != 1 || after[0].Equal(before[0]) {
		t.Fatalf("the bundle has %d roots, and must have only a new one", len(after))
	}
	for _, agent := range []*Agent{webAgent, apiAgent} {
		Eventually(t, time.Minute, "the agent serves only the new root", func() error {
			secrets, err := FetchSDS(t.Context(), agent.Socket, "ROOTCA")
			if err != nil {
				return err
			}
			roots, err := SecretRoots(secrets["ROOTCA"])
			if !slices.EqualFunc(roots, after, (*x509.Certificate).Equal) {
				return errors.Join(err, fmt.Errorf("it serves %d other roots", len(roots)))
			}
			return nil
		})
	}

	waitForHandshakes(t, load)
	report := load.Stop()
	noneLost(t, load, "over the rotation")
	if len(report.ClientSerials) < 2 || len(report.ServerSerials) < 2 {
		t.Errorf("both Envoys must have presented an old and a new certificate: %v", report)
	}
	issuedTo(t, server, web, report.ClientSerials)
	issuedTo(t, server, api, report.ServerSerials)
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
	Eventually(t, time.Minute, "requests pass on new connections", func() error {
		if r := load.Report(); r.FreshOK < want {
			return errors.New(r.String())
		}
		return nil
	})
}

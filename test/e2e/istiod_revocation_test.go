package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/test/process"
)

// TestIstiodSidecarsEnforceRevocation runs real pilot-agents under a generated root, with the chart's defaults. No peer
// of the revoked workload restarts, and those that hold CRLs lose no request when the issuer and the root change.
func TestIstiodSidecarsEnforceRevocation(t *testing.T) {
	t.Parallel()
	m := newIstioMesh(t)
	m.migrates = true // for a handshake with each request
	m.installChancery("istio.enabled=true")
	m.values.Global.CAAddress = "chancery.chancery.svc:8443"
	published := func() (int, error) {
		files, err := m.configMapFiles(meshApps, "istio-ca-crl")(t.Context())
		return strings.Count(string(files["ca-crl.pem"]), "BEGIN"), err
	}
	Eventually(t, waitTimeout, "sidecars have a file without CRLs", func() error {
		n, err := published()
		if n > 0 {
			t.Fatalf("%d CRLs are published, and nothing is revoked", n)
		}
		return err
	})
	server := m.sidecar("api", nil)
	client := m.client(server)
	m.revoke(server)
	m.flows(client)
	if process.Full() {
		m.rotate(m.chancery, "--issuer")
		m.replaceRoot(client, trustDomain, "rotate", "start", "--root")
	}
	m.remove(client, server)
}

// TestIstiodSidecarsUnderAParent runs real pilot-agents in the cluster of a downstream server, which does not have the
// root's key. Workloads of the parent's own issuer call them.
func TestIstiodSidecarsUnderAParent(t *testing.T) {
	t.Parallel()
	for _, layout := range []string{"follows", "sibling"} {
		t.Run(layout, func(t *testing.T) {
			t.Parallel()
			m := newIstioMesh(t)
			m.migrates = true
			parent := m.installUnderParent(layout == "follows")
			server := m.sidecar("api", nil)
			client := m.client(server)
			remote := func(account string) *Envoy {
				pod := m.RunPod(t, meshApps, account, account, "node-b")
				a := StartAgent(t, parent, AgentConfig{Pod: pod, Token: m.BoundToken(t, pod, time.Hour, audience)})
				e := StartClientEnvoy(t, EnvoyConfig{Name: account, SDSSocket: a.Socket, MaxRequests: 1,
					PeerURI: server.pod.SPIFFEID(trustDomain), Upstream: server.Envoy.Listen})
				e.WaitReady(t)
				Eventually(t, waitTimeout, account+" is accepted", func() error {
					_, err := Request(e.Listen, true)
					return err
				})
				return e
			}
			good := remote("good")
			thief := remote("thief")
			load := StartLoad(t, LoadConfig{Addr: good.Listen, Fresh: 1, Rate: 10, Timeout: time.Minute})
			MustRun(t, "revoke", Pod{Namespace: meshApps, ServiceAccount: "thief"}.SPIFFEID(trustDomain), "-c", parent.Config)
			m.refuses(server, thief)
			if process.Full() {
				m.rotate(parent, "--issuer")
				if layout == "follows" {
					m.rotate(parent, "--root")
				}
			}
			m.flows(client)
			t.Log(load.Stop())
			noneLost(t, load, "from the parent's workload")
			if layout == "sibling" {
				t.Log("the parent no longer waits for this CA")
				m.check(parent.Stop(t, time.Minute))
				parent.writeConfig(t)
				parent.Start(t)
				awaitFindings(t, m.chancery, "status says why sidecars get no CRLs", func(all []statusFinding) bool {
					return slices.ContainsFunc(all, func(f statusFinding) bool {
						return f.ID == "revocation.unenforced" && strings.Contains(f.Problem, "has not declared this CA")
					})
				})
			}
			m.remove(client, server)
		})
	}
}

// installUnderParent starts a parent, and installs a server that follows it or is its sibling.
func (m *istioMesh) installUnderParent(follows bool) *Server {
	t := m.t
	cluster := m.StaticCluster(t)
	account := downstreamAccount.SPIFFEID(trustDomain)
	parent := NewServer(t, serverYAML{
		Clusters: []clusterYAML{cluster}, IssuanceLog: "log", Profile: map[string]string{"maxTTL": "20s"},
		Issuers: []map[string]any{{"identity": account, "maxLifetime": "168h"}},
	})
	parent.Start(t)
	parent.WaitReady(t)
	m.EnsureNamespace(t, downstreamAccount.Namespace)
	pod := m.RunPod(t, downstreamAccount.Namespace, downstreamAccount.ServiceAccount, "downstream", "node-ca")
	token := filepath.Join(t.TempDir(), "token")
	WriteToken(t, token, m.BoundToken(t, pod, time.Hour, audience))
	link := map[string]any{"server": parent.Listen, "cluster": cluster.Name, "tokenFile": token}
	m.parent = map[string]any{"chancery": link}
	m.initArgs = []string{"--root", parent.Roots}
	set := []string{"istio.enabled=true"}
	if follows {
		link["bundleKey"] = strings.TrimSpace(MustRun(t, "machine", "ca-pin", "-c", parent.Config))
	} else {
		link["serverRoots"] = parent.Roots
		set = append(set, "server.config.siblings[0].name=parent", "server.config.siblings[0].server="+parent.Listen)
	}
	m.installChancery(set...)
	m.values.Global.CAAddress = "chancery.chancery.svc:8443"
	if !follows {
		m.check(parent.Stop(t, time.Minute))
		writeFile(t, parent.Config, fmt.Sprintf("%ssiblings: [{name: %q, server: %q}]\n", readFile(t, parent.Config),
			account, m.chancery.Listen), 0o600)
		parent.Start(t)
		parent.WaitReady(t)
	}
	Eventually(t, waitTimeout, "the roots are published", func() error { // a kubelet waits for that too
		_, err := m.configMapFiles(meshApps, "istio-ca-root-cert")(t.Context())
		return err
	})
	return parent
}

// rotate runs a rotation at a server, and fails the test if it skips a gate.
func (m *istioMesh) rotate(at *Server, flags ...string) {
	m.t.Helper()
	MustRun(m.t, append([]string{"rotate", "start", "-c", at.Config}, flags...)...)
	Eventually(m.t, 2*waitTimeout, "the rotation is done", func() error {
		var s rotationStatus
		out := MustRun(m.t, "rotate", "status", "-c", at.Config, "-o", "json")
		if m.check(json.Unmarshal([]byte(out), &s)); s.Rotation != nil {
			time.Sleep(time.Second) // each check starts a process
			return errors.New(out)
		} else if past := s.Past[0]; past.Outcome != "done" || len(past.Overrides) > 0 {
			m.t.Errorf("the rotation ended as %+v", past)
		}
		return nil
	})
}

package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// TestIstiodSidecarsEnforceRevocation runs real pilot-agents under a generated root, with istio.sidecarCRLs. No peer of
// the revoked workload restarts, and those that hold CRLs lose no request when the issuer and the root change.
func TestIstiodSidecarsEnforceRevocation(t *testing.T) {
	t.Parallel()
	m := newIstioMesh(t)
	m.migrates = true // for a handshake with each request
	m.installChancery("istio.enabled=true", "istio.sidecarCRLs=true")
	m.values.Global.CAAddress = "chancery.chancery.svc:8443"
	m.awaitCRLs(meshApps, func(crls []*x509.RevocationList) bool { return len(crls) == 2 })
	server := m.sidecar("api", nil)
	client := m.client(server)
	m.revoke(server)
	m.flows(client)
	// The price of the setting, and the control of TestIstioSidecarsReachOutsideHostsAfterARevocation.
	call := m.outsideCaller()
	Eventually(t, waitTimeout, "a sidecar with CRLs rejects an outside host", func() error {
		time.Sleep(200 * time.Millisecond) // each handshake adds debug lines to the log
		return contains(fmt.Sprint(call()), "unable to get certificate CRL")
	})
	if process.Full() {
		m.rotate(m.chancery, "--issuer")
		m.replaceRoot(client, trustDomain, "rotate", "start", "--root")
	}
	m.remove(client, server)
}

// TestIstioSidecarsReachOutsideHostsAfterARevocation runs a real pilot-agent with the chart's defaults.
func TestIstioSidecarsReachOutsideHostsAfterARevocation(t *testing.T) {
	t.Parallel()
	m := newIstioMesh(t)
	m.installChancery("istio.enabled=true")
	m.values.Global.CAAddress = "chancery.chancery.svc:8443"
	none := func(crls []*x509.RevocationList) bool { return len(crls) == 0 }
	m.awaitCRLs(meshApps, none)
	running := m.outsideCaller()
	m.check(running())
	stolen := m.sidecar("stolen", nil)
	stolen.WaitSDS(t)

	out := MustRun(t, "revoke", stolen.pod.SPIFFEID(trustDomain), "-c", m.chancery.Config)
	if _, list, _ := strings.Cut(out, "Not enforced by:"); !strings.Contains(list, "clients get no CRLs") {
		t.Errorf("the sidecars are not listed:\n%s", out)
	}
	m.awaitCRLs(istioSystem, func(forZtunnel []*x509.RevocationList) bool {
		return len(forZtunnel) == 1 && len(forZtunnel[0].RevokedCertificateEntries) > 0
	})
	awaitFindings(t, m.chancery, "status names the setting", func(all []statusFinding) bool {
		return slices.ContainsFunc(all, func(f statusFinding) bool {
			return f.ID == "revocation.unenforced" && strings.Contains(f.Problem, "sidecarCRLs is not set")
		})
	})
	m.check(errors.Join(m.outsideCaller()(), running()))
	m.awaitCRLs(meshApps, none)
}

// awaitCRLs waits until a namespace has the ConfigMap istio-ca-crl, and its CRLs pass a test.
func (m *istioMesh) awaitCRLs(namespace string, pass func([]*x509.RevocationList) bool) {
	m.t.Helper()
	Eventually(m.t, waitTimeout, "the CRLs of "+namespace+" are as expected", func() error {
		files, err := m.configMapFiles(namespace, "istio-ca-crl")(m.t.Context())
		var crls []*x509.RevocationList
		for b, rest := pem.Decode(files["ca-crl.pem"]); b != nil; b, rest = pem.Decode(rest) {
			crls = append(crls, pkitest.Must(x509.ParseRevocationList(b.Bytes)))
		}
		if err == nil && !pass(crls) {
			err = fmt.Errorf("it has %d CRLs", len(crls))
		}
		return err
	})
}

// outsideCaller starts a host under a CA of its own, and a sidecar that originates TLS to it, as for a DestinationRule
// with the mode SIMPLE and caCertificates. The function makes a request on a new connection.
func (m *istioMesh) outsideCaller() func() error {
	t := m.t
	public, err := newTestCA("public")
	m.check(err)
	files, err := public.issue(t.TempDir(), "pay", pkix.Name{}, "pay.example")
	m.check(err)
	host := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	host.TLS = &tls.Config{Certificates: []tls.Certificate{pkitest.Must(tls.LoadX509KeyPair(files.Cert, files.Key))}}
	host.StartTLS()
	t.Cleanup(host.Close)
	p := m.sidecarWith("shop", &EnvoyConfig{
		Upstream: host.Listener.Addr().String(), RootName: "file-root:" + files.Root, MaxRequests: 1,
	}, nil)
	logging, err := http.Post(p.Envoy.Admin+"/logging?connection=debug", "", nil) // logs why handshakes fail
	m.check(err)
	logging.Body.Close()
	return func() error {
		resp, err := http.Get("http://" + p.Envoy.Listen)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if body, _ := io.ReadAll(resp.Body); resp.StatusCode != http.StatusOK {
			return fmt.Errorf("%s: %s\n%s", resp.Status, body, p.LogTail(30))
		}
		return nil
	}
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
	set := []string{"istio.enabled=true", "istio.sidecarCRLs=true"}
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

package e2e

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/test/process"
)

const proxyServiceYAML = `apiVersion: v1
kind: Service
metadata: {name: web, namespace: %[1]s, annotations: {alpha.istio.io/kubernetes-serviceaccounts: %[2]s}}
spec: {clusterIP: 240.0.0.1, ports: [{name: http, port: 80}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: web, namespace: %[1]s, labels: {kubernetes.io/service-name: web, security.istio.io/tlsMode: istio}}
addressType: IPv4
ports: [{name: http, port: %[3]s}]
endpoints: [{addresses: [127.0.0.1]}]
`

// TestProxyFromFiles moves a service to STRICT with the commands that a user has, on two Envoys without capture.
func TestProxyFromFiles(t *testing.T) {
	t.Parallel()
	skipShort(t)
	envoy := Tool(t, "envoy")
	k := SharedKube(t)
	ns := k.Namespace(t, "proxy")
	dir := t.TempDir()
	policies := t.TempDir()
	inbound := process.FreeAddr(t)
	outbound := process.FreeAddr(t)
	_, inboundPort, _ := net.SplitHostPort(inbound)
	_, appPort, _ := net.SplitHostPort(StartEcho(t))
	services := filepath.Join(dir, "services.yaml")
	writeFile(t, services, fmt.Sprintf(proxyServiceYAML, ns, "web", inboundPort), 0o644)
	setMode := func(mode string) {
		writeFile(t, filepath.Join(policies, "mode.yaml"), fmt.Sprintf("{apiVersion: security.istio.io/v1, "+
			"kind: PeerAuthentication, metadata: {name: a, namespace: %s}, spec: {mtls: {mode: %s}}}", ns, mode), 0o644)
	}
	setMode("PERMISSIVE")
	s := NewServer(t, serverYAML{
		Clusters: []clusterYAML{k.StaticCluster(t)}, Policy: map[string]any{"files": []string{policies}},
		Mesh: map[string]any{"files": []string{services}},
	})
	s.Start(t)
	s.WaitReady(t)
	start := func(account string, listener ...string) (*Process, *Agent) {
		pod := k.RunPod(t, ns, account, account, "node-a")
		a := StartAgent(t, s, AgentConfig{
			Pod: pod, Token: k.BoundToken(t, pod, time.Hour, audience), TTL: time.Hour, Labels: map[string]string{},
		})
		file := filepath.Join(dir, account+".json")
		ready := process.FreeAddr(t)
		MustRun(t, append([]string{
			"proxy", "bootstrap", "--socket", a.Socket, "--out", file, "--ready", ready, "--envoy-admin", "off",
		}, listener...)...)
		p := StartProcess(t, ProcessConfig{Name: account, Path: envoy, Args: []string{
			"-c", file, "--disable-hot-restart", "--concurrency", "1", "--file-flush-interval-msec", "20",
		}})
		p.WaitHTTP(t, waitTimeout, "http://"+ready+"/healthz/ready")
		return p, a
	}
	web, _ := start("web", "--inbound", inbound+"="+appPort)
	front, agent := start("front", "--outbound", outbound+"="+ns+"/web:80")
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Minute}
	call := func(address string) (string, error) {
		body, err := httpGet(client, "http://"+address)
		return string(body), err
	}
	fails := func(address string) func() error {
		return func() error {
			if _, err := call(address); err == nil {
				return fmt.Errorf("%s still answers", address)
			}
			return nil
		}
	}
	plaintext := func(want string, fails bool) {
		t.Helper()
		web.WaitFor(t, waitTimeout, "proxy plaintext prints "+want, func() error {
			out, says, err := Run(t, web.Log(), "proxy", "plaintext")
			if !strings.Contains(out+says, want) || (err != nil) != fails {
				return fmt.Errorf("%v: %s%s", err, out, says)
			}
			return nil
		})
	}
	expectMTLS := func() {
		t.Helper()
		if body, err := call(outbound); err != nil || !strings.Contains(body, "/ns/"+ns+"/sa/front") {
			t.Fatalf("through both proxies: %q, %v", body, err)
		}
	}

	plaintext("no inbound requests", true)
	expectMTLS()
	plaintext("No plaintext in 1 entry", false)
	if _, err := call(inbound); err != nil {
		t.Fatal(err)
	}
	plaintext(inboundPort+"  127.0.0.1", true)
	setMode("STRICT")
	web.WaitFor(t, waitTimeout, "STRICT applies", fails(inbound))
	expectMTLS()
	if page := agent.page(t, "/proxies"); !strings.Contains(page, "synced") {
		t.Errorf("/proxies: %s", page)
	}

	s.Kill()
	agent.Kill()
	agent.Start(t)
	expectMTLS()
	// A restarted server also ends the grace period of the previous identity.
	if err := os.WriteFile(services, fmt.Appendf(nil, proxyServiceYAML, ns, "other", inboundPort), 0o644); err != nil {
		t.Fatal(err)
	}
	s.Start(t)
	front.WaitFor(t, waitTimeout, "the server's identity is no longer accepted", fails(outbound))
}

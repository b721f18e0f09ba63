package console

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
)

const waitTimeout = process.Timeout

// markup is put wherever a user's text reaches a page.
const markup = `<img src=/injected onerror=alert(1)>`

const policies = `apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {name: default, namespace: shop}
spec: {mtls: {mode: STRICT}}
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: cart-callers, namespace: shop}
spec:
  selector: {matchLabels: {app: cart}}
  rules:
  - from: [{source: {principals: [cluster.local/ns/shop/sa/frontend, cluster.local/ns/shop/sa/checkout]}}]
    to: [{operation: {methods: [GET, POST], ports: ["8080"]}}]
  - from: [{source: {namespaces: [monitoring]}}]
    to: [{operation: {paths: [/metrics]}}]
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: no-admin, namespace: shop}
spec:
  action: DENY
  rules:
  - to: [{operation: {paths: ["/admin*"], ports: ["8080"]}}]
  - to: [{operation: {ports: ["8080"]}}]
    when: [{key: "request.headers[x-test]", values: ["` + markup + `"]}]
`

// pods have a sidecar agent each. The rotation waits for slowPod.
var pods = []struct{ namespace, account, ttl string }{
	{"shop", "frontend", "24h"}, {"shop", "cart", "24h"}, {"shop", "checkout", "24h"}, {"shop", "catalog", "20h"},
	{"shop", "search", "20h"}, {"payments", "ledger", "12h"}, {"payments", "gateway", "4h"},
	{"monitoring", "prometheus", "22h"},
}

const podSuffix, slowPod = "-7d9f8b6c5-x2k4q", "payments/ledger" + podSuffix

// mesh is a server, its agents and a console.
type mesh struct {
	dir, binary, listen string
	tokens              *parts.Tokens
	server, ui          *process.Process
	agents              map[string]*process.Process // by pod
}

func startMesh(t *testing.T) *mesh {
	dir, err := os.MkdirTemp("", "console") // short enough for sockets
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	m := &mesh{dir: dir, listen: process.FreeAddr(t), agents: map[string]*process.Process{}}
	m.binary, err = parts.Binary(t.Context(), dir)
	must(t, err)
	m.tokens, err = parts.NewTokens(filepath.Join(dir, "jwks.json"))
	must(t, err)
	config := fmt.Sprintf(parts.ServerConfig, "sqlite: state.db", "jwks.json")
	m.write(t, "server.yaml", strings.Replace(config, "127.0.0.1:0", m.listen, 1)+
		"issuanceLog: log\njwt: {}\nlifetimes: {issuer: 720h}\nrotation: {rootMaxAge: 8760h}\npolicy: {files: [policies.yaml]}\n")
	m.write(t, "policies.yaml", policies)
	m.run(t, "authority", "init")
	m.startServer(t)
	for i, p := range pods {
		m.agents[p.namespace+"/"+p.account+podSuffix] = m.startAgent(t, p.namespace, p.account, i,
			fmt.Sprintf("cluster: Kubernetes\nsvidTTL: %s\nlabels: {app: %s}\n", p.ttl, p.account))
	}
	for _, p := range pods {
		process.Eventually(t, waitTimeout, "agent "+p.account, func() error { return m.ready(p.account + ".addr") })
	}
	m.ui = m.start(t, "ui", "ui", "-c", "server.yaml", "--no-browser")
	m.ui.WaitLog(t, waitTimeout, "/login?token=")
	return m
}

func (m *mesh) startServer(t *testing.T) {
	m.server = m.start(t, "server", "server", "-c", "server.yaml")
	m.server.WaitFor(t, waitTimeout, "readiness", func() error { return m.ready("server.addr") })
}

func (m *mesh) startAgent(t *testing.T, namespace, account string, n int, config string) *process.Process {
	return m.startPod(t, account, namespace, account, account+podSuffix, n%3, config)
}

// startPod starts a sidecar agent, whose files start with name.
func (m *mesh) startPod(t *testing.T, name, namespace, account, pod string, node int, config string) *process.Process {
	w, err := m.tokens.Pod(namespace, account, pod, fmt.Sprintf("worker-%d", node+1))
	must(t, err)
	m.write(t, name+".token", w.Token)
	m.write(t, name+".yaml", fmt.Sprintf("server: %[1]s\nserverRoots: roots.pem\nidentity: %[2]s\n"+
		"tokenFile: %[3]s.token\nsocket: %[3]s.sock\nmetrics: 127.0.0.1:0\naddrFile: %[3]s.addr\n%[4]s",
		m.listen, w.ID, name, config))
	return m.start(t, name, "agent", "-c", name+".yaml")
}

// startMachine enrolls a machine, and waits until its agent serves a registration.
func (m *mesh) startMachine(t *testing.T, name string) *process.Process {
	token, err := m.command(t, "join-token", "create", "--name", name, "--server", m.listen, "-c", "server.yaml").Output()
	must(t, err)
	m.write(t, name+".token", string(token))
	m.run(t, "registration", "create", "--machine", name, "--id", "/postgres", "--selector", fmt.Sprint("uid:", os.Getuid()))
	p := m.start(t, name, "agent", "--join-file", name+".token", "--state-dir", name, "--socket", name+".sock",
		"--metrics", "127.0.0.1:0")
	p.WaitFor(t, waitTimeout, name, func() error {
		return m.command(t, "svid", "fetch", "--socket", m.dir+"/"+name+".sock").Run()
	})
	return p
}

func (m *mesh) ready(addrFile string) error {
	text, err := os.ReadFile(filepath.Join(m.dir, addrFile))
	if err != nil {
		return err
	}
	_, address, _ := strings.Cut(string(text), "metrics=")
	address, _, _ = strings.Cut(address, "\n")
	_, err = process.HTTPGet(http.DefaultClient, "http://"+address+"/readyz")
	return err
}

func (m *mesh) start(t *testing.T, name string, args ...string) *process.Process {
	return process.Start(t, process.Config{Name: name, Path: m.binary, Args: args, Dir: m.dir})
}

// run runs a command against the server, and returns its output.
func (m *mesh) run(t *testing.T, args ...string) string {
	t.Helper()
	out, err := m.command(t, append(args, "-c", "server.yaml")...).CombinedOutput()
	if err != nil {
		t.Fatalf("chancery %v: %v\n%s", args, err, out)
	}
	return string(out)
}

func (m *mesh) command(t *testing.T, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), m.binary, args...)
	cmd.Dir = m.dir
	return cmd
}

func (m *mesh) write(t *testing.T, name, text string) {
	must(t, os.WriteFile(filepath.Join(m.dir, name), []byte(text), 0o600))
}

// urls returns the sign-in URLs that the console has printed.
func (m *mesh) urls() []string { return regexp.MustCompile(`http://\S+`).FindAllString(m.ui.Log(), -1) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

package e2e

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"text/template"
	"time"

	"github.com/chancery-project/chancery/test/process"
)

// The labels of the workloads' pods, as the downward API writes them.
var manifestLabels = map[string]string{
	"shop": `app="shop"`,
	"door": `app="door"` + "\n" + `gateway.networking.k8s.io/gateway-name="door"`,
	"wp": `gateway.networking.k8s.io/gateway-name="wp"` + "\n" +
		`gateway.istio.io/managed="istio.io-mesh-controller"`,
}

// shopManifests returns Deployments, Services, a Gateway and policies. None has a namespace.
func shopManifests() string {
	var b strings.Builder
	object := func(api, kind, name, spec string) {
		fmt.Fprintf(&b, "---\n{apiVersion: %s, kind: %s, metadata: {name: %s}, spec: {%s}}\n", api, kind, name, spec)
	}
	for name, labels := range manifestLabels {
		object("apps/v1", "Deployment", name, fmt.Sprintf("template: {metadata: {labels: {%s}}, spec: {"+
			"serviceAccountName: manifest-%s, containers: [{name: a, ports: [{containerPort: 8080}]}]}}",
			strings.NewReplacer("=", ": ", "\n", ", ").Replace(labels), name))
	}
	for _, name := range []string{"menu", "ledger"} {
		object("v1", "Service", name, "selector: {app: shop}, ports: [{name: http, port: 80, targetPort: 8080}]")
	}
	object("gateway.networking.k8s.io/v1", "Gateway", "door", "gatewayClassName: istio")
	const gateway = "targetRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: %s}], "
	const deny = "action: DENY, rules: [{to: [{operation: {paths: [%q]}}]}]"
	for name, spec := range map[string]string{
		"shop": "selector: {matchLabels: {app: shop}}, action: DENY, rules: [{to: [{operation: {paths: [/admin]}}], " +
			"from: [{source: {notServiceAccounts: [" + manifestClerk + "]}}]}]",
		"everywhere": fmt.Sprintf(deny, "/{*}/a/{*}/b/{*}/c/{*}/d/{*}/{**}"),
		"door":       fmt.Sprintf(gateway+deny, "door", "/admin"),
		"wp":         fmt.Sprintf(gateway+deny, "wp", "/admin"),
		"menu":       "targetRefs: [{kind: Service, name: menu}], rules: [{}]",
		"ledger": "targetRefs: [{kind: Service, name: ledger}], " +
			"rules: [{from: [{source: {serviceAccounts: [" + manifestClerk + "]}}]}]",
	} {
		object("security.istio.io/v1", "AuthorizationPolicy", name, spec)
	}
	return b.String()
}

// manifestClerk is too long for Istio's regular expression to load on the oldest Envoy.
const manifestClerk = "manifest-settlement-reconciler-worker-clerk"

// scopedBootstrap has two listeners for each Service, or "" for none: one with ECDS filters and one with ext_authz.
var scopedBootstrap = template.Must(template.Must(ruledBootstrap.Clone()).New("scoped").Parse(`
{{- template "admin"}}
layered_runtime: {layers: [{name: limits, static_layer: {re2.max_program_size.error_level: {{.RegexLimit}}}}]}
static_resources:
  listeners:
  {{- range .Services}}
  - name: ecds{{.}}
    address: {socket_address: {address: 127.0.0.1, port_value: 0}}
    filter_chains:
    - filters: {{template "hcm"}}
          - name: chancery.http.deny@8080{{with .}}/default/{{.}}{{end}}
            config_discovery: {{template "ecds" "envoy.extensions.filters.http.rbac.v3.RBAC"}}
          - name: chancery.http.allow@8080{{with .}}/default/{{.}}{{end}}
            config_discovery: {{template "ecds" "envoy.extensions.filters.http.rbac.v3.RBAC"}}
          {{- template "end"}}
      {{- template "mtls" $}}
  - name: authz{{.}}
    address: {socket_address: {address: 127.0.0.1, port_value: 0}}
    filter_chains:
    - filters: {{template "hcm"}}
          - name: envoy.filters.http.ext_authz
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.ext_authz.v3.ExtAuthz
              transport_api_version: V3
              grpc_service:
                envoy_grpc: {cluster_name: chancery_agent}
                timeout: 10s
                initial_metadata: [{{with .}}{key: chancery-service, value: default/{{.}}}{{end}}]
          {{- template "end"}}
      {{- template "mtls" $}}
  {{- end}}
  clusters:
  - {name: echo, load_assignment: {{template "upstream" .}}}
  {{- range .Names}}
  - name: {{.}}
    http2_protocol_options: {}
    load_assignment:
      cluster_name: {{.}}
      endpoints: [{lb_endpoints: [{endpoint: {address: {pipe: {path: {{printf "%q" $.SDSSocket}}}}}}]}]
  {{- end}}
`))

// manifestMesh is a server that reads the manifests, with a client for each caller.
type manifestMesh struct {
	dir, echo string
	server    *Server
	callers   map[string]*tls.Config
}

func startManifestMesh(t *testing.T) *manifestMesh {
	Tool(t, "envoy")
	m := &manifestMesh{dir: t.TempDir(), echo: StartEcho(t), callers: map[string]*tls.Config{}}
	writeFile(t, filepath.Join(m.dir, "all.yaml"), shopManifests(), 0o600)
	k := SharedKube(t)
	k.EnsureNamespace(t, "default")
	m.server = NewServer(t, serverYAML{
		Clusters: []clusterYAML{k.StaticCluster(t)}, Policy: map[string]any{"files": []string{m.dir}},
	})
	m.server.Start(t)
	m.server.WaitReady(t)
	for _, account := range []string{manifestClerk, "manifest-guest"} {
		a := m.agent(t, account, nil)
		Eventually(t, waitTimeout, "an SVID", func() error { _, err := a.Leaf(t); return err })
		m.callers[account] = a.client(t)
	}
	return m
}

func (m *manifestMesh) agent(t *testing.T, account string, labels any) *Agent {
	k := SharedKube(t)
	pod := k.RunPod(t, "default", account, fmt.Sprint(account, "-", time.Now().UnixNano()), "node-a")
	return StartAgent(t, m.server, AgentConfig{
		Pod: pod, Token: k.BoundToken(t, pod, time.Hour, audience), TTL: time.Hour, Labels: labels,
	})
}

// workload starts an agent that knows only its pod's labels, and returns it with their file.
func (m *manifestMesh) workload(t *testing.T, name string) (*Agent, string) {
	file := filepath.Join(t.TempDir(), "labels")
	writeFile(t, file, manifestLabels[name], 0o600)
	return m.agent(t, "manifest-"+name, file), file
}

// envoy starts an Envoy and returns the addresses of its listeners.
func (m *manifestMesh) envoy(t *testing.T, tool string, a *Agent, regexLimit int, services ...string) map[string]string {
	dir := t.TempDir()
	cfg := struct {
		ruled
		Services   []string
		RegexLimit int
	}{Services: services, RegexLimit: regexLimit}
	cfg.SDSSocket = a.Socket
	cfg.Upstream = m.echo
	cfg.CertName = "default"
	cfg.RootName = "ROOTCA"
	admin := filepath.Join(dir, "admin")
	e := &Envoy{Process: StartProcess(t, ProcessConfig{Name: tool, Path: Tool(t, tool), Args: []string{
		"-c", writeTemplate(t, dir, scopedBootstrap, cfg), "--admin-address-path", admin, "--use-dynamic-base-id",
		"--concurrency", "1", "-l", "warning", "--service-node", tool, "--service-cluster", "e2e",
	}})}
	e.waitAdmin(t, admin)
	return e.listeners(t, "ecds"+services[0], "authz"+services[0])
}

// expect waits until a request is allowed or denied. Its host always names the open Service, which must not matter.
func (m *manifestMesh) expect(t *testing.T, addr, caller, path string, allowed bool) {
	t.Helper()
	c := http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{TLSClientConfig: m.callers[caller]}}
	defer c.CloseIdleConnections()
	Eventually(t, waitTimeout, fmt.Sprintf("%s to %s: allowed is %v", caller, path, allowed), func() error {
		req, _ := http.NewRequest(http.MethodGet, "https://"+addr+path, nil)
		req.Host = "menu.default.svc.cluster.local"
		resp, err := c.Do(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		io.Copy(io.Discard, resp.Body)
		if resp.StatusCode != map[bool]int{true: http.StatusOK, false: http.StatusForbidden}[allowed] {
			return fmt.Errorf("got %s", resp.Status)
		}
		return nil
	})
}

func (m *manifestMesh) explain(t *testing.T, workload, service, caller, path string) bool {
	t.Helper()
	args := []string{"policy", "explain", "-f", m.dir, "--trust-domain", trustDomain, "-o", "json",
		"--from", "default/" + caller, "--to", "default/" + workload + ":8080", "--path", path}
	switch service {
	case "menu":
		args = append(args, "--service", service)
	case "ledger":
		args = append(args, "--host", "ledger.default.svc.cluster.local")
	}
	var out struct{ Decision struct{ Outcome string } }
	if err := json.Unmarshal([]byte(MustRun(t, args...)), &out); err != nil {
		t.Fatal(err)
	}
	return out.Decision.Outcome == "allow"
}

// TestExplainAgreesWithEnvoyFromManifests gives the same manifests to `policy explain` and to a server, whose agents
// feed real Envoys over ECDS and ext_authz.
func TestExplainAgreesWithEnvoyFromManifests(t *testing.T) {
	t.Parallel()
	m := startManifestMesh(t)
	paths := []string{"/", "/admin", "/1/a/2/b/3/c/4/d/5/6/7"}
	// For each Service, the outcomes of the paths for the clerk, and then for the guest.
	for workload, services := range map[string]map[string]string{
		"shop": {"": "++-+--"},
		"door": {"": "+--+--"},
		"wp":   {"menu": "+-++-+", "ledger": "+-+---", "": "------"},
	} {
		t.Run(workload, func(t *testing.T) {
			a, _ := m.workload(t, workload)
			names := slices.Sorted(maps.Keys(services))
			envoys := []map[string]string{
				m.envoy(t, "envoy", a, 100, names...), m.envoy(t, process.OldestEnvoy, a, 100, names...),
			}
			for _, service := range slices.Backward(names) {
				for i, want := range services[service] {
					caller := []string{manifestClerk, "manifest-guest"}[i/len(paths)]
					path := paths[i%len(paths)]
					allowed := m.explain(t, workload, service, caller, path)
					if allowed != (want == '+') {
						t.Errorf("explain of %s to %q%s: allowed is %v", caller, service, path, allowed)
					}
					for _, at := range envoys {
						m.expect(t, at["ecds"+service], caller, path, allowed)
						m.expect(t, at["authz"+service], caller, path, allowed)
					}
				}
			}
		})
	}
	t.Run("changed labels", m.changedLabels)
	t.Run("rejected filter", m.rejectedFilter)
}

// changedLabels shows that the server derives the gateway when labels change.
func (m *manifestMesh) changedLabels(t *testing.T) {
	a, labels := m.workload(t, "shop")
	at := m.envoy(t, "envoy", a, 100, "")["ecds"]
	m.expect(t, at, manifestClerk, "/admin", true)
	writeFile(t, labels, manifestLabels["door"], 0o600)
	m.expect(t, at, manifestClerk, "/admin", false)
	m.expect(t, at, "manifest-guest", "/", true)
}

// rejectedFilter shows that a new DENY takes effect on an Envoy that rejects its regular expression.
func (m *manifestMesh) rejectedFilter(t *testing.T) {
	a, _ := m.workload(t, "door")
	at := m.envoy(t, process.OldestEnvoy, a, 20, "")["ecds"]
	m.expect(t, at, "manifest-guest", "/new", true)
	file := filepath.Join(t.TempDir(), "new.yaml")
	writeFile(t, file, "{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: new}, spec: "+
		"{action: DENY, rules: [{from: [{source: {namespaces: [default]}}], to: [{operation: {paths: [/new]}}]}]}}", 0o600)
	if err := os.Rename(file, filepath.Join(m.dir, "new.yaml")); err != nil {
		t.Fatal(err)
	}
	m.expect(t, at, "manifest-guest", "/new", false)
	m.expect(t, at, "manifest-guest", "/", true)
	if log := readFile(t, filepath.Join(a.dir, "agent.log")); !strings.Contains(log, "RE2 program size") {
		t.Errorf("Envoy did not reject the filter; the agent logged:\n%s", log)
	}
}

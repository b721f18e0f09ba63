package e2e

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"text/template"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	extensionv3 "github.com/envoyproxy/go-control-plane/envoy/service/extension/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

// This file tests how policies get from the server's files to Envoy, through filters that the agent serves
// (docs/integrations/envoy.md).

// startTCPEcho answers each line with itself.
func startTCPEcho(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			wg.Go(func() {
				defer c.Close()
				io.Copy(c, c)
			})
		}
	})
	t.Cleanup(func() { l.Close(); wg.Wait() })
	return l.Addr().String()
}

// ruled is the input of the bootstrap template for an Envoy that enforces policies.
type ruled struct {
	EnvoyConfig
	TCP string // HOST:PORT behind the TCP listener
	// Wrong declares the deny filter with the wrong type, so that this Envoy rejects the config it receives.
	Wrong bool
	// Delta makes Envoy use the delta xDS protocol.
	Delta bool
}

var ruledBootstrap = template.Must(template.Must(template.New("ruled").Funcs(bootstrapFuncs).Parse(bootstrapParts)).Parse(`
{{define "ecds"}}{config_source: {resource_api_version: V3, api_config_source: {api_type: GRPC, transport_api_version: V3, grpc_services: [{envoy_grpc: {cluster_name: chancery_agent, {{template "retry"}}}}]}}, type_urls: [type.googleapis.com/{{.}}]}{{end}}
{{- define "hcm"}}
      - name: envoy.filters.network.http_connection_manager
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: inbound
          normalize_path: true
          forward_client_cert_details: SANITIZE_SET
          set_current_client_cert_details: {uri: true}
          route_config:
            virtual_hosts:
            - name: all
              domains: ["*"]
              response_headers_to_add: [{header: {key: x-client-serial, value: "%DOWNSTREAM_PEER_SERIAL%"}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}]
              routes: [{match: {prefix: /}, route: {cluster: echo, timeout: 0s}}]
          http_filters:
{{- end}}
{{- define "end"}}
          - {name: envoy.filters.http.router, typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router}}
{{- end}}
{{- define "mtls"}}
      transport_socket:
        name: envoy.transport_sockets.tls
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext
          require_client_certificate: true
          disable_stateless_session_resumption: true
          {{- template "tls" .}}
{{- end}}
{{- template "admin"}}
static_resources:
  listeners:
  - name: http
    address: {socket_address: {address: 127.0.0.1, port_value: 0}}
    filter_chains:
    - filters: {{template "hcm"}}
          - {name: chancery.http.custom, config_discovery: {{template "ecds" "envoy.extensions.filters.http.rbac.v3.RBAC"}}}
          - {name: chancery.http.ext_authz, config_discovery: {{template "ecds" "envoy.extensions.filters.http.ext_authz.v3.ExtAuthz"}}}
          - {name: chancery.http.jwt, config_discovery: {{template "ecds" "envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication"}}}
          - {name: chancery.http.audit, config_discovery: {{template "ecds" "envoy.extensions.filters.http.rbac.v3.RBAC"}}}
          {{- if .Wrong}}
          - {name: chancery.http.deny, config_discovery: {{template "ecds" "envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication"}}}
          {{- else}}
          - {name: chancery.http.deny, config_discovery: {{template "ecds" "envoy.extensions.filters.http.rbac.v3.RBAC"}}}
          {{- end}}
          - {name: chancery.http.allow, config_discovery: {{template "ecds" "envoy.extensions.filters.http.rbac.v3.RBAC"}}}
          {{- template "end"}}
      {{- template "mtls" .}}
  {{- if not .Wrong}}
  - name: tcp
    address: {socket_address: {address: 127.0.0.1, port_value: 0}}
    filter_chains:
    - filters:
      - {name: chancery.tcp.custom@9000, config_discovery: {{template "ecds" "envoy.extensions.filters.network.rbac.v3.RBAC"}}}
      - {name: chancery.tcp.audit@9000, config_discovery: {{template "ecds" "envoy.extensions.filters.network.rbac.v3.RBAC"}}}
      - {name: chancery.tcp.deny@9000, config_discovery: {{template "ecds" "envoy.extensions.filters.network.rbac.v3.RBAC"}}}
      - {name: chancery.tcp.allow@9000, config_discovery: {{template "ecds" "envoy.extensions.filters.network.rbac.v3.RBAC"}}}
      - {name: envoy.filters.network.tcp_proxy, typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy, stat_prefix: tcp, cluster: tcp}}
      {{- template "mtls" .}}
  - name: checked
    address: {socket_address: {address: 127.0.0.1, port_value: 0}}
    filter_chains:
    - filters: {{template "hcm"}}
          - name: envoy.filters.http.ext_authz
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.ext_authz.v3.ExtAuthz
              transport_api_version: V3
              include_peer_certificate: true
              grpc_service: {envoy_grpc: {cluster_name: chancery_agent}, timeout: 5s}
          {{- template "end"}}
      {{- template "mtls" .}}
  {{- end}}
  clusters:
  - name: echo
    type: STATIC
    connect_timeout: 5s
    load_assignment: {{template "upstream" .}}
  {{- if .TCP}}
  - name: tcp
    type: STATIC
    connect_timeout: 5s
    load_assignment: {cluster_name: tcp, endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: {{host .TCP}}, port_value: {{port .TCP}}}}}}]}]}
  {{- end}}
  {{- range $name := .Names}}
  - name: {{$name}}
    type: STATIC
    connect_timeout: 5s
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        explicit_http_config: {http2_protocol_options: {}}
    load_assignment: {cluster_name: {{$name}}, endpoints: [{lb_endpoints: [{endpoint: {address: {pipe: {path: {{printf "%q" $.SDSSocket}}}}}}]}]}
  {{- end}}
`))

// Names returns the names of the agent's cluster: agent in the shared test templates, and chancery_agent in
// docs/integrations/envoy.md.
func (ruled) Names() []string { return []string{"agent", "chancery_agent"} }

// startRuled starts an Envoy that enforces the policies of an agent's workload.
func startRuled(t *testing.T, cfg ruled) *Envoy {
	t.Helper()
	dir := t.TempDir()
	cfg.CertName = "default"
	cfg.RootName = "ROOTCA"
	file := writeTemplate(t, dir, ruledBootstrap, cfg)
	if cfg.Delta {
		const sotw, delta = "api_type: GRPC, transport_api_version: V3, grpc_services: [{envoy_grpc: {cluster_name: chancery_agent,", "api_type: DELTA_GRPC, transport_api_version: V3, grpc_services: [{envoy_grpc: {cluster_name: chancery_agent,"
		text := readFile(t, file)
		if !strings.Contains(text, sotw) {
			t.Fatal("the bootstrap has changed")
		}
		writeFile(t, file, strings.ReplaceAll(text, sotw, delta), 0o600)
	}
	return runEnvoy(t, cfg.Name, dir, file)
}

// listeners waits until Envoy serves on the named listeners, and returns their addresses.
func (e *Envoy) listeners(t *testing.T, names ...string) map[string]string {
	t.Helper()
	out := map[string]string{}
	e.WaitFor(t, waitTimeout, "listens", func() error {
		if _, err := httpGet(http.DefaultClient, e.Admin+"/ready"); err != nil {
			return err
		}
		var is struct {
			Statuses []struct {
				Name  string `json:"name"`
				Local struct {
					Socket struct {
						Port int `json:"port_value"`
					} `json:"socket_address"`
				} `json:"local_address"`
			} `json:"listener_statuses"`
		}
		if err := e.adminJSON("/listeners?format=json", &is); err != nil {
			return err
		}
		for _, l := range is.Statuses {
			out[l.Name] = fmt.Sprintf("127.0.0.1:%d", l.Local.Socket.Port)
		}
		for _, n := range names {
			if out[n] == "" {
				return fmt.Errorf("there is no listener %s yet", n)
			}
		}
		return nil
	})
	return out
}

// statusOf sends one request through a client Envoy and returns the status.
func statusOf(addr, path string) (int, error) {
	c := http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := c.Get("http://" + addr + path)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	io.Copy(io.Discard, resp.Body)
	return resp.StatusCode, nil
}

// until waits for a status, and returns how long it took.
func until(t *testing.T, addr, path string, status int, what string) time.Duration {
	t.Helper()
	began := time.Now()
	Eventually(t, waitTimeout, what, func() error {
		if got, err := statusOf(addr, path); err != nil || got != status {
			return fmt.Errorf("%s gives %d, %v; want %d", path, got, err, status)
		}
		return nil
	})
	return time.Since(began)
}

// client returns a TLS config that presents the agent's SVID and accepts any server.
func (a *Agent) client(t *testing.T) *tls.Config {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	secrets, err := FetchSDS(ctx, a.Socket, "default")
	if err != nil {
		t.Fatal(err)
	}
	s := secrets["default"].GetTlsCertificate()
	cert, err := tls.X509KeyPair(s.GetCertificateChain().GetInlineBytes(), s.GetPrivateKey().GetInlineBytes())
	if err != nil {
		t.Fatal(err)
	}
	// The server's identity is not under test.
	return &tls.Config{Certificates: []tls.Certificate{cert}, InsecureSkipVerify: true}
}

// line sends a line on a connection and reads the echo.
func line(c net.Conn) error {
	if err := c.SetDeadline(time.Now().Add(10 * time.Second)); err != nil {
		return err
	}
	if _, err := fmt.Fprintln(c, "a line"); err != nil {
		return err
	}
	got, err := bufio.NewReader(c).ReadString('\n')
	if err == nil && got != "a line\n" {
		err = fmt.Errorf("got %q", got)
	}
	return err
}

func dialLine(addr string, cfg *tls.Config) error {
	c, err := tls.DialWithDialer(&net.Dialer{Timeout: 5 * time.Second}, "tcp", addr, cfg)
	if err != nil {
		return err
	}
	defer c.Close()
	return line(c)
}

const denyAdmin = `
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: admin, namespace: NS}
spec:
  selector: {matchLabels: {app: web}}
  action: DENY
  rules:
  - to: [{operation: {paths: [/admin*]}}]
    when: [{key: source.namespace, values: [NS]}]
`

// Policies in the server's files control Envoys whose listeners name the agent's filters, and the agent's authorization
// checks. Repeated changes under load fail no request and close no connection. An Envoy's rejection is reported on the
// server. With the server down and the agent and Envoy restarted, the last policies still apply. A workload that never
// had any denies everything (D26).
func TestPoliciesReachEnvoy(t *testing.T) {
	t.Parallel()
	Tool(t, "envoy")
	k := SharedKube(t)
	ns := k.Namespace(t, "ecds")
	dir := t.TempDir()
	file := func(name, text string) {
		t.Helper()
		tmp := filepath.Join(t.TempDir(), "tmp")
		writeFile(t, tmp, strings.ReplaceAll(text, "NS", ns), 0o600)
		if err := os.Rename(tmp, filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	server := NewServer(t, serverYAML{Clusters: []clusterYAML{k.StaticCluster(t)}, Policy: map[string]any{"files": []string{dir}}})
	server.Start(t)
	server.WaitReady(t)
	agent := func(app string, labels any) *Agent {
		pod := k.RunPod(t, ns, app, app+"-1", "node-a")
		return StartAgent(t, server, AgentConfig{Pod: pod, Token: k.BoundToken(t, pod, time.Hour, audience), TTL: time.Hour, Labels: labels})
	}
	labels := filepath.Join(t.TempDir(), "labels") // as the kubelet keeps them
	writeFile(t, labels, "app=\"web\"\npod-template-hash=\"7d8f9c\"\n", 0o600)
	web := agent("web", labels)
	api := agent("api", nil)
	cfg := ruled{EnvoyConfig: EnvoyConfig{Name: "ruled", SDSSocket: web.Socket, Upstream: StartEcho(t)}, TCP: startTCPEcho(t)}
	envoy := startRuled(t, cfg)
	at := envoy.listeners(t, "http", "tcp", "checked")
	client := func(to string) *Envoy {
		e := StartClientEnvoy(t, EnvoyConfig{Name: "client", SDSSocket: api.Socket, PeerURI: "spiffe://" + trustDomain + "/ns/" + ns + "/sa/web", Upstream: to})
		e.WaitReady(t)
		return e
	}
	http := client(at["http"])
	checked := client(at["checked"])
	until(t, http.Listen, "/admin", 200, "without policies everything is let through")
	until(t, checked.Listen, "/admin", 200, "checks let everything through")

	load := StartLoad(t, LoadConfig{Addr: http.Listen, Rate: 100})
	Eventually(t, waitTimeout, "the load runs", func() error {
		if r := load.Report(); r.KeptOK < 20 {
			return errors.New(r.String())
		}
		return nil
	})
	tcp, err := tls.Dial("tcp", at["tcp"], api.client(t))
	if err != nil {
		t.Fatal(err)
	}
	defer tcp.Close()
	if err := line(tcp); err != nil {
		t.Fatal(err)
	}

	file("admin.yaml", denyAdmin)
	t.Logf("from the file to 403 on /admin: %v", until(t, http.Listen, "/admin", 403, "/admin is denied"))
	until(t, checked.Listen, "/admin", 403, "checks deny /admin")
	for i := range 10 {
		file("more.yaml", strings.ReplaceAll(strings.Replace(denyAdmin, "name: admin", "name: more", 1), "/admin*", fmt.Sprintf("/more%d", i)))
		until(t, http.Listen, fmt.Sprintf("/more%d", i), 403, "each change counts")
		until(t, http.Listen, "/other", 200, "and denies nothing else")
	}
	if !strings.Contains(web.page(t, "/policies"), "DENY AuthorizationPolicy "+ns+"/more") {
		t.Errorf("the agent shows\n%s", web.page(t, "/policies"))
	}
	flips(t, http, func(text string) { file("flips.yaml", text) })
	// A TCP policy refuses new connections and leaves existing ones open. It matches the port in the filter's name, not
	// the listener's port.
	file("tcp.yaml", `
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: tcp, namespace: NS}
spec:
  selector: {matchLabels: {app: web}}
  action: DENY
  rules: [{to: [{operation: {ports: ["9000"]}}]}]
`)
	Eventually(t, waitTimeout, "new connections are refused", func() error {
		if err := dialLine(at["tcp"], api.client(t)); err == nil {
			return errors.New("one is let through")
		}
		return nil
	})
	if err := line(tcp); err != nil {
		t.Errorf("a connection from before the change: %v", err)
	}
	until(t, http.Listen, "/other", 200, "another port")
	report := load.Stop()
	t.Log(report)
	if report.Failed > 0 || report.KeptOK < 100 {
		t.Errorf("while policies changed: %v", report)
	}
	if ended := http.Stats(t, `^cluster\.kept\.upstream_cx_destroy`); len(ended) == 0 || ended["cluster.kept.upstream_cx_destroy"] != 0 {
		t.Errorf("connections ended while policies changed: %v", ended)
	}

	// An Envoy that uses the delta xDS protocol.
	cfg.Delta = true
	delta := startRuled(t, cfg)
	second := client(delta.listeners(t, "http", "tcp", "checked")["http"])
	until(t, second.Listen, "/admin", 403, "/admin is denied by delta, too")
	file("more.yaml", strings.ReplaceAll(strings.Replace(denyAdmin, "name: admin", "name: more", 1), "/admin*", "/delta"))
	until(t, second.Listen, "/delta", 403, "a change comes by delta")
	until(t, second.Listen, "/other", 200, "and denies nothing else")
	until(t, http.Listen, "/delta", 403, "and to the others")
	delta.Kill()

	// Changing the labels selects other policies. The previous ones apply until the server sends the new set.
	writeFile(t, labels, "app=\"other\"\n", 0o600)
	until(t, http.Listen, "/admin", 200, "with other labels nothing is denied")
	writeFile(t, labels, "app=\"web\"\n", 0o600)
	until(t, http.Listen, "/admin", 403, "with the labels of before /admin is")

	// An Envoy that cannot load a filter rejects it, denies all requests, and is named on the server.
	wrong := startRuled(t, ruled{EnvoyConfig: EnvoyConfig{Name: "wrong", SDSSocket: web.Socket, Upstream: cfg.Upstream}, Wrong: true})
	Eventually(t, waitTimeout, "the server says that an Envoy has rejected the policies", func() error {
		out, _, err := Run(t, "", "policy", "status", "-c", server.Config)
		if err != nil && !strings.Contains(out, "admin") {
			return fmt.Errorf("%v: %s", err, out)
		}
		if !strings.Contains(out, "chancery.http.deny") || !strings.Contains(out, "wrong") {
			return fmt.Errorf("it says %s", out)
		}
		return nil
	})
	if !strings.Contains(web.page(t, "/policies"), "rejected by wrong") {
		t.Errorf("the agent shows\n%s", web.page(t, "/policies"))
	}
	wrong.Kill()

	// With the server down, the last policies still apply, even after Envoy or the agent restarts. An agent that has
	// never received policies denies everything.
	server.Kill()
	envoy.Kill()
	envoy = startRuled(t, cfg)
	at = envoy.listeners(t, "http")
	http = client(at["http"])
	until(t, http.Listen, "/admin", 403, "/admin is still denied")
	until(t, http.Listen, "/other", 200, "and nothing else")
	web.Kill()
	web.Start(t)
	if rules := web.denied(t); !strings.Contains(rules, "ns["+ns+"]-policy[admin]-rule[0]") {
		t.Errorf("after its restart the agent denies %s", rules)
	}
	pod := k.RunPod(t, ns, "other", "other-1", "node-a")
	other := StartAgent(t, server, AgentConfig{Pod: pod, Token: k.BoundToken(t, pod, time.Hour, audience), TTL: time.Hour, Labels: map[string]string{"app": "other"}})
	if rules := other.denied(t); !strings.Contains(rules, "nothing-known") {
		t.Errorf("an agent that never heard of policies denies %s", rules)
	}
	if _, err := api.filter(t.Context(), "chancery.http.deny"); err == nil || !strings.Contains(err.Error(), "PermissionDenied") {
		t.Errorf("an agent whose config has no labels serves filters: %v", err)
	}
}

// flips changes a DENY into an ALLOW and back. Both refuse /flip, and each change updates two of Envoy's filters, so
// one of the two must be in effect at all times.
func flips(t *testing.T, http *Envoy, file func(string)) {
	t.Helper()
	const object = `
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: flips, namespace: NS}
spec:
  selector: {matchLabels: {app: web}}
  action: ACTION
  rules: [{to: [{operation: {PATHS: [/flip, /turnN]}}]}]
`
	turn := func(n int) {
		text := strings.NewReplacer("ACTION", "DENY", "PATHS", "paths", "turnN", fmt.Sprint("turn", n))
		if n%2 == 1 {
			text = strings.NewReplacer("ACTION", "ALLOW", "PATHS", "notPaths", "turnN", fmt.Sprint("turn", n))
		}
		file(text.Replace(object))
		until(t, http.Listen, fmt.Sprint("/turn", n), 403, "each turn counts")
	}
	turn(0)
	until(t, http.Listen, "/flip", 403, "the first turn counts")
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	var asked, passed, failed atomic.Int64
	for range 2 {
		wg.Go(func() {
			for ctx.Err() == nil {
				switch code, err := statusOf(http.Listen, "/flip"); {
				case err != nil:
					failed.Add(1)
				case code == 200:
					passed.Add(1)
				}
				asked.Add(1)
			}
		})
	}
	for n := range 20 {
		turn(n + 1)
	}
	cancel()
	wg.Wait()
	t.Logf("of %d requests for what two policies deny in turns %d passed, %d failed", asked.Load(), passed.Load(), failed.Load())
	if passed.Load() > 0 || failed.Load() > 0 || asked.Load() < 100 {
		t.Errorf("of %d requests for what two policies deny in turns %d passed, %d failed", asked.Load(), passed.Load(), failed.Load())
	}
	file(strings.NewReplacer("ACTION", "DENY", "PATHS", "paths").Replace(object))
	until(t, http.Listen, "/turn20", 200, "the last turn is over")
}

// denied returns the agent's deny filter as text.
func (a *Agent) denied(t *testing.T) (text string) {
	t.Helper()
	a.WaitFor(t, waitTimeout, "serves filters", func() (err error) {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		text, err = a.filter(ctx, "chancery.http.deny")
		return err
	})
	return text
}

// filter returns the config of one of the agent's filters as text.
func (a *Agent) filter(ctx context.Context, name string) (string, error) {
	conn, err := grpc.NewClient("unix://"+a.Socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return "", err
	}
	defer conn.Close()
	r, err := extensionv3.NewExtensionConfigDiscoveryServiceClient(conn).FetchExtensionConfigs(ctx, &discoveryv3.DiscoveryRequest{ResourceNames: []string{name}}, grpc.WaitForReady(true))
	if err != nil {
		return "", err
	}
	if len(r.GetResources()) != 1 {
		return "", fmt.Errorf("%d resources", len(r.GetResources()))
	}
	return string(r.GetResources()[0].GetValue()), nil
}

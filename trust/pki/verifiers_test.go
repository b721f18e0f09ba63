package pki_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func askOpenSSL(t *testing.T, openssl string, s *sample) error {
	for _, purpose := range []string{"sslclient", "sslserver"} {
		cmd := exec.Command(openssl, "verify", "-purpose", purpose, "-no-CApath", "-no-CAstore",
			"-CAfile", "root-cert.pem", "-untrusted", "presented.pem")
		if s.crls != nil {
			cmd.Args = append(cmd.Args, "-crl_check_all", "-CRLfile", "crl.pem")
		}
		cmd.Args = append(cmd.Args, "leaf.pem")
		cmd.Dir = s.dir
		if out, err := cmd.CombinedOutput(); err != nil {
			if !strings.Contains(string(out), "verification failed") {
				t.Fatalf("%s: openssl: %v\n%s", s.name, err, out)
			}
			return fmt.Errorf("%s: %s", purpose, strings.Join(strings.Fields(string(out)), " "))
		}
	}
	return nil
}

const envoyTypes = "type.googleapis.com/envoy.extensions."

func httpFilter(routes string) string {
	return fmt.Sprintf(`filters: [{name: http, typed_config: {
  "@type": %[1]sfilters.network.http_connection_manager.v3.HttpConnectionManager, stat_prefix: http,
  http_filters: [{name: router, typed_config: {"@type": %[1]sfilters.http.router.v3.Router}}],
  route_config: {virtual_hosts: [{name: all, domains: ["*"], routes: [%s]}]}}}]`, envoyTypes, routes)
}

func tlsSocket(kind, fields string) string {
	return fmt.Sprintf(`transport_socket: {name: tls, typed_config: {
  "@type": %stransport_sockets.tls.v3.%sTlsContext, %s}}`, envoyTypes, kind, fields)
}

func presents(dir string) string {
	return fmt.Sprintf(`tls_certificates: [{certificate_chain: {filename: %q}, private_key: {filename: %q}}]`,
		filepath.Join(dir, "presented.pem"), filepath.Join(dir, "leaf.key"))
}

// envoyConfig routes /N/client and /N/server over TLS connections from Envoy to itself. On each, one side presents
// the leaf of sample N, and the other side verifies it.
func envoyConfig(t *testing.T, front, sockets string, samples []*sample) string {
	host, port, _ := strings.Cut(front, ":")
	neutral := t.TempDir()
	server := pkitest.New(t, "server", nil, func(s *pkitest.Spec) { s.KeyUsage = 0 })
	write(t, neutral, map[string]string{"presented.pem": pkitest.PEM(server), "leaf.key": pkitest.KeyPEM(server.Key)})
	var listeners, clusters, routes strings.Builder
	connect := func(name, client, server string) {
		address := fmt.Sprintf("address: {pipe: {path: %q}}", filepath.Join(sockets, strings.ReplaceAll(name, "/", "")))
		fmt.Fprintf(&listeners, "{%s, filter_chains: [{%s, %s}]},\n", address, tlsSocket("Downstream", server),
			httpFilter("{match: {prefix: /}, direct_response: {status: 200}}"))
		fmt.Fprintf(&clusters, `{name: %q, connect_timeout: 60s, %s, load_assignment: {cluster_name: c,
  endpoints: [{lb_endpoints: [{endpoint: {%s}}]}]}},`, name, tlsSocket("Upstream", client), address)
		fmt.Fprintf(&routes, "{match: {path: %q}, route: {cluster: %[1]q, timeout: 0s}},\n", name)
	}
	for i, s := range samples {
		verifies := fmt.Sprintf("trusted_ca: {filename: %q}", filepath.Join(s.dir, "root-cert.pem"))
		if s.crls != nil {
			verifies += fmt.Sprintf(", crl: {filename: %q}", filepath.Join(s.dir, "crl.pem"))
		}
		verifies = "validation_context: {" + verifies + "}"
		leaf := "common_tls_context: {" + presents(s.dir) + "}"
		connect(fmt.Sprintf("/%d/client", i), leaf,
			"require_client_certificate: true, common_tls_context: {"+presents(neutral)+", "+verifies+"}")
		connect(fmt.Sprintf("/%d/server", i), "common_tls_context: {"+verifies+"}", leaf)
	}
	return fmt.Sprintf(`{static_resources: {clusters: [%s], listeners: [%s
  {address: {socket_address: {address: %s, port_value: %s}}, filter_chains: [{%s}]}]}}`,
		&clusters, &listeners, host, port,
		httpFilter(routes.String()+"{match: {path: /ready}, direct_response: {status: 200}}"))
}

// askEnvoy sets the verdict of one Envoy on each sample.
func askEnvoy(t *testing.T, envoy string, samples []*sample) {
	dir := pkitest.Must(os.MkdirTemp("", "pki")) // short enough for socket paths
	defer os.RemoveAll(dir)
	front := process.FreeAddr(t)
	write(t, dir, map[string]string{"envoy.yaml": envoyConfig(t, front, dir, samples)})
	p := process.StartEnvoy(t, envoy, dir+"/envoy.yaml")
	defer p.Kill()
	p.WaitHTTP(t, process.Timeout, "http://"+front+"/ready")
	for i, s := range samples {
		for _, role := range []string{"client", "server"} {
			resp := pkitest.Must(http.Get(fmt.Sprintf("http://%s/%d/%s", front, i, role)))
			body := pkitest.Must(io.ReadAll(resp.Body))
			resp.Body.Close()
			switch resp.StatusCode {
			case http.StatusOK:
			case http.StatusServiceUnavailable:
				s.envoy = errors.Join(s.envoy, fmt.Errorf("as %s: %s", role, body))
			default:
				t.Fatalf("%s as %s: %s", s.name, role, resp.Status)
			}
		}
	}
}

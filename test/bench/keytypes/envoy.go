package main

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
)

// envoyConfig sends each request over a new mutual TLS connection from Envoy to itself.
const envoyConfig = `static_resources:
  clusters:
  - name: self
    connect_timeout: 60s
    load_assignment: {cluster_name: self, endpoints: [{lb_endpoints: [{endpoint: {address: $INNER}}]}]}
    transport_socket: {name: tls, typed_config: {"@type": $TYPE.transport_sockets.tls.v3.UpstreamTlsContext,
      max_session_keys: 0, common_tls_context: $TLS}}
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions: {"@type": $TYPE.upstreams.http.v3.HttpProtocolOptions,
        common_http_protocol_options: {max_requests_per_connection: 1},
        explicit_http_config: {http_protocol_options: {}}}
  listeners:
  - address: $INNER
    filter_chains:
    - filters: [$HTTP direct_response: {status: 200}}]}]}}}]
      transport_socket: {name: tls, typed_config: {"@type": $TYPE.transport_sockets.tls.v3.DownstreamTlsContext,
        require_client_certificate: true, disable_stateless_session_resumption: true, common_tls_context: $TLS}}
  - address: {socket_address: {address: 127.0.0.1, port_value: $PORT}}
    filter_chains:
    - filters: [$HTTP route: {cluster: self}}]}]}}}]
`

const envoyTLS = `{tls_params: {tls_minimum_protocol_version: TLSv1_3, tls_maximum_protocol_version: TLSv1_3,
        signature_algorithms: [%s]},
        tls_certificates: [{certificate_chain: {filename: %q}, private_key: {filename: %q}}],
        validation_context: {trusted_ca: {filename: %q}}}`

const envoyHTTP = `{name: http, typed_config: {
        "@type": $TYPE.filters.network.http_connection_manager.v3.HttpConnectionManager, stat_prefix: http,
        http_filters: [{name: router, typed_config: {"@type": $TYPE.filters.http.router.v3.Router}}],
        route_config: {virtual_hosts: [{name: all, domains: ["*"], routes: [{match: {prefix: /},`

func (t *trial) startEnvoy(binary string) *parts.Process {
	file := func(name string, data []byte) string {
		path := filepath.Join(t.dir, name)
		parts.Check(os.WriteFile(path, data, 0o600))
		return path
	}
	tls := fmt.Sprintf(envoyTLS, strings.Join(envoy.MLDSASignatureAlgorithms, ", "),
		file("chain.pem", trust.EncodeCertificates(t.own.Chain...)),
		file("key.pem", parts.Must(trust.EncodeKey(t.own.Key))),
		file("root.pem", trust.EncodeCertificates(t.own.Bundle.Roots()...)))
	port := fmt.Sprint(parts.Must(process.FreePort()))
	config := strings.NewReplacer("$TYPE", "type.googleapis.com/envoy.extensions", "$TLS", tls, "$PORT", port,
		"$INNER", fmt.Sprintf("{pipe: {path: %q}}", filepath.Join(t.dir, "inner")),
	).Replace(strings.ReplaceAll(envoyConfig, "$HTTP", envoyHTTP))
	t.url = "http://127.0.0.1:" + port
	t.envoy = parts.Must(parts.Start(t.ctx, t.dir, binary,
		"-c", file("envoy.yaml", []byte(config)), "--disable-hot-restart", "--concurrency", "1"))
	if err := t.envoy.WaitFor(t.ctx, "a request passes", func() bool { return t.request() == nil }); err != nil {
		t.envoy.Stop()
		parts.Check(err)
	}
	return t.envoy
}

func (t *trial) request() error {
	_, err := process.HTTPGet(http.DefaultClient, t.url)
	return err
}

func (t *trial) envoyTime(n int) float64 {
	clock := func() time.Duration { return parts.Must(parts.CPUTime(t.envoy.PID())) }
	return each(clock, n, func() { parts.Check(t.request()) })
}

package main

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"github.com/spiffe/go-spiffe/v2/workloadapi"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/test/bench/internal/statistics"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
)

// minimalEnvoy is the baseline: mutual TLS and a router, with no log. It takes its port, the application's, and the
// directory of its certificates.
const minimalEnvoy = `static_resources:
  listeners:
  - address: {socket_address: {address: 127.0.0.1, port_value: %[1]d}}
    filter_chains:
    - transport_socket:
        name: tls
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext
          require_client_certificate: true
          common_tls_context:
            alpn_protocols: [http/1.1]
            tls_certificates:
            - {certificate_chain: {filename: "%[3]s/svid.pem"}, private_key: {filename: "%[3]s/key.pem"}}
            validation_context: {trusted_ca: {filename: "%[3]s/bundle.pem"}}
      filters:
      - name: http
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: inbound
          route_config:
            virtual_hosts: [{name: all, domains: ["*"], routes: [{match: {prefix: /}, route: {cluster: app}}]}]
          http_filters:
          - {name: router, typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router}}
  clusters:
  - name: app
    load_assignment:
      cluster_name: app
      endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: 127.0.0.1, port_value: %[2]d}}}}]}]
`

// A round has this many connections at once, and this many turns in which each sends one request.
const inParallel, keptTurns, newTurns = 8, 50, 4

// inbound is an Envoy with one worker in front of the application.
type inbound struct {
	name    string
	address netip.AddrPort
	envoy   *parts.Process
	client  *tls.Config
}

func freeAddress() netip.AddrPort {
	return netip.MustParseAddrPort(fmt.Sprint("127.0.0.1:", parts.Must(process.FreePort())))
}

// measureInbound compares STRICT proxies that a real agent configures with minimalEnvoy.
func measureInbound(ctx context.Context, parent string) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	service := fmt.Sprintf(serviceYAML, namespace, "other", ip(240, 1), serverIP, account)
	_, socket, stop := startMesh(ctx, parent, service)
	defer stop()
	dir := filepath.Dir(socket)
	client := fetchIdentity(ctx, socket, dir)
	l := parts.Must(net.Listen("tcp", "127.0.0.1:0"))
	defer l.Close()
	go http.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "ok") }))
	app := netip.MustParseAddrPort(l.Addr().String()).Port()
	tools := cmp.Or(os.Getenv("CHANCERY_TOOLS"), parts.Must(filepath.Abs(".tools")))
	start := func(name string, address netip.AddrPort, config []byte) *inbound {
		own := parts.Must(os.MkdirTemp(dir, ""))
		file := filepath.Join(own, "envoy.yaml")
		parts.Check(os.WriteFile(file, config, 0o600))
		in := &inbound{name, address, parts.Must(parts.Start(ctx, own, filepath.Join(tools, "envoy"),
			"-c", file, "--concurrency", "1", "--disable-hot-restart", "--log-level", "warn")), client}
		parts.Check(in.envoy.WaitFor(ctx, "a handshake", func() bool {
			c, err := in.dial()
			return err == nil && c.Close() == nil
		}))
		return in
	}
	generated := func(name string, metrics bool, log string) *inbound {
		in := ads.Inbound{Listen: freeAddress(), Port: app, Protocol: mesh.HTTP}
		proxy := ads.Proxy{Inbound: []ads.Inbound{in}, Ready: freeAddress(), Metrics: metrics, AccessLog: log}
		return start(name, in.Listen, parts.Must(proxy.Bootstrap(socket, ads.Admin{Port: freeAddress()})))
	}
	address := freeAddress()
	all := []*inbound{
		start("minimal Envoy", address, fmt.Appendf(nil, minimalEnvoy, address.Port(), app, dir)),
		generated("with the default log (target 1.3 x)", false, mesh.LogAll),
		generated("with the log of exceptions (target 1.15 x)", false, mesh.LogExceptions),
		generated("with the log and metrics", true, mesh.LogAll),
	}
	compare("inbound CPU for a request", all, (*inbound).requestCost)
	compare("inbound CPU for a new connection with one request", all, (*inbound).connectionCost)
	measureDenial(ctx, dir, all)
	parts.Check(exec.CommandContext(ctx, parts.Must(parts.Binary(ctx, dir)), "revoke", "0badc0de",
		"-c", filepath.Join(dir, "server.yaml")).Run())
	compare("inbound CPU for a request while a certificate is revoked", all, (*inbound).requestCost)
	for _, in := range all {
		in.envoy.Stop()
	}
}

const denyYAML = `
---
{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: admin, namespace: istio-system},
  spec: {action: DENY, rules: [{to: [{operation: {paths: ["/admin*"]}}]}]}}`

// measureDenial compares the proxies while a DENY of a path makes all but the first run the decoder.
func measureDenial(ctx context.Context, dir string, all []*inbound) {
	file := filepath.Join(dir, "mode.yaml")
	before := string(parts.Must(os.ReadFile(file)))
	enforce := func(policies string, status int) {
		parts.Check(os.WriteFile(file, []byte(policies), 0o600))
		for _, in := range all[1:] {
			client := http.Client{Transport: &http.Transport{TLSClientConfig: in.client, DisableKeepAlives: true}}
			parts.Check(in.envoy.WaitFor(ctx, "the policies", func() bool {
				r, err := client.Get("https://" + in.address.String() + "/admin")
				return err == nil && r.Body.Close() == nil && r.StatusCode == status
			}))
		}
	}
	enforce(before+denyYAML, http.StatusForbidden)
	for _, path := range []string{"/projects/shop", "/projects/group%2Fshop"} {
		compare("inbound CPU for a request of "+path+" under a DENY of a path", all,
			func(in *inbound) float64 { return in.pathCost(path) })
	}
	enforce(before, http.StatusOK)
}

// fetchIdentity writes the agent's SVID for minimalEnvoy, and returns a client that has it and resumes no session.
func fetchIdentity(ctx context.Context, socket, dir string) *tls.Config {
	got := parts.Must(workloadapi.FetchX509Context(ctx, workloadapi.WithAddr("unix://"+socket)))
	svid := got.DefaultSVID()
	chain, key, err := svid.Marshal()
	parts.Check(err)
	roots := parts.Must(parts.Must(got.Bundles.GetX509BundleForTrustDomain(svid.ID.TrustDomain())).Marshal())
	for name, data := range map[string][]byte{"svid.pem": chain, "key.pem": key, "bundle.pem": roots} {
		parts.Check(os.WriteFile(filepath.Join(dir, name), data, 0o600))
	}
	client := tlsconfig.MTLSClientConfig(svid, got.Bundles, tlsconfig.AuthorizeID(svid.ID))
	client.NextProtos = []string{"istio-http/1.1", "http/1.1"}
	client.CurvePreferences = []tls.CurveID{tls.X25519}
	return client
}

// compare prints each proxy's median cost, and the median of its ratios to the first proxy in the same round.
func compare(what string, all []*inbound, cost func(*inbound) float64) {
	costs := make([][]float64, len(all))
	ratios := make([][]float64, len(all))
	for round := range *rounds {
		for turn := range all {
			i := (round + turn) % len(all)
			costs[i] = append(costs[i], cost(all[i]))
		}
		for i := range all {
			ratios[i] = append(ratios[i], costs[i][round]/costs[0][round])
		}
	}
	fmt.Println(what)
	for i, in := range all {
		fmt.Printf("  %s: %.0f us, %.2f x\n", in.name, statistics.Median(costs[i]), statistics.Median(ratios[i]))
	}
}

func (in *inbound) requestCost() float64 { return in.pathCost("/") }

func (in *inbound) pathCost(path string) float64 {
	conns := in.open()
	defer closeAll(conns)
	exchange(conns, path)
	return in.cost(keptTurns, func() { exchange(conns, path) })
}

func (in *inbound) connectionCost() float64 {
	return in.cost(newTurns, func() {
		conns := in.open()
		exchange(conns, "/")
		closeAll(conns)
	})
}

// cost returns Envoy's CPU time for each request, in microseconds. The steps of parts.CPUTime are too coarse for it.
func (in *inbound) cost(turns int, turn func()) float64 {
	nanoseconds := func() (sum float64) {
		for _, thread := range parts.Must(filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", in.envoy.PID()))) {
			sum += parts.Must(strconv.ParseFloat(strings.Fields(string(parts.Must(os.ReadFile(thread))))[0], 64))
		}
		return sum
	}
	before := nanoseconds()
	for range turns {
		turn()
	}
	return (nanoseconds() - before) / 1000 / float64(turns*inParallel)
}

func (in *inbound) dial() (*tls.Conn, error) {
	return tls.DialWithDialer(&net.Dialer{Timeout: 10 * time.Second}, "tcp", in.address.String(), in.client)
}

func (in *inbound) open() (conns []*tls.Conn) {
	for range inParallel {
		c := parts.Must(in.dial())
		parts.Check(c.SetDeadline(time.Now().Add(time.Minute)))
		conns = append(conns, c)
	}
	return conns
}

func closeAll(conns []*tls.Conn) {
	for _, c := range conns {
		c.Close()
	}
}

// exchange sends a request on each connection, and then reads the responses.
func exchange(conns []*tls.Conn, path string) {
	for _, c := range conns {
		parts.Must(io.WriteString(c, "GET "+path+" HTTP/1.1\r\nHost: app\r\n\r\n"))
	}
	for _, c := range conns {
		r := parts.Must(http.ReadResponse(bufio.NewReader(c), nil))
		if body := parts.Must(io.ReadAll(r.Body)); string(body) != "ok" {
			panic(fmt.Sprintf("%s: %s", r.Status, body))
		}
	}
}

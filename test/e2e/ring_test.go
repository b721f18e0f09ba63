package e2e

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"github.com/chancery-project/chancery/test/process"
)

// ring is the fixture for rotation tests: three servers on one PostgreSQL, and four Envoys in a ring, each calling the
// next over mTLS with exact SPIFFE IDs. A go-spiffe program and an Istio agent each call one of the Envoys. Each Envoy
// and the program have a Chancery agent. Requests run continuously, and are counted on both sides.
type ring struct {
	t       *testing.T
	cfg     ringConfig
	k       *Kube
	store   *sharedStore
	sealing string // file of the sealing key
	servers []*Server
	nodes   []*ringNode
	probe   *spiffeProbe
	sidecar *PilotAgent // nil: there is none
	loads   []*ringLoad
	killer  *killer
	admin   int // index of the server that gets rotation commands
	started time.Time
	// homes has the CA of each Envoy, if there are several. The program with go-spiffe is in the second.
	homes []*ring
}

type ringConfig struct {
	Seed  uint64
	TTL   time.Duration // of all SVIDs; 0: ringTTL
	Pilot bool          // with an Istio agent
	Nodes int           // 0: 4
	// Also is a second trust domain, in which all members accept the same paths. Every second Envoy is then in another
	// namespace. It may be empty.
	Also    string
	Servers int           // 0: ringServers
	Kill    time.Duration // mean time between kills during a rotation; 0 for none
	Fresh   bool          // every request has a full handshake
	// Source puts the source of the first root into the config of a server, and Init has the flags that
	// `authority init` needs for it. Without them the root is generated.
	Source func(server int, config *serverYAML)
	Init   []string
	// Cluster is the name that agents give for their cluster, if the servers know several.
	Cluster string
	Rate    rate.Limit // requests per second through each Envoy; 0: 25
}

const (
	// ringTTL is short enough that a rotation, which waits for all SVIDs, finishes soon, and long enough for killed
	// processes to restart. If the machine stalls for more than half of it, SVIDs expire and requests fail; raise
	// $RING_TTL in that case.
	ringTTL = 20 * time.Second
	// ringLimit is how long a ring may run at most.
	ringLimit = 30 * time.Minute
	// ringTimeout is the request timeout. It is long so that a slow request on a busy machine does not count as lost.
	ringTimeout = time.Minute
	// ringServers is the default number of servers.
	ringServers = 3
)

// ringNode is an Envoy of the ring with its agent.
type ringNode struct {
	*Envoy
	pod     Pod
	id      string
	agent   *Agent
	inbound string // its Unix socket for mTLS
	seen    *upstreamCount
}

// upstreamCount counts what arrives behind an Envoy, by the client's SPIFFE ID and by the issuer of its certificate.
type upstreamCount struct {
	mu   sync.Mutex // guards what follows
	from map[string]int
	last map[string]map[string]int // by ID: how many requests since clear, by the issuer's ID in hex
	bad  []string                  // headers that could not be parsed
	ours map[string]int            // by ID: requests that the test itself sent
}

func newUpstreamCount() *upstreamCount {
	return &upstreamCount{from: map[string]int{}, ours: map[string]int{}, last: map[string]map[string]int{}}
}

func (c *upstreamCount) add(xfcc string) {
	id, issuer, err := readXFCC(xfcc)
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil {
		c.bad = append(c.bad, fmt.Sprintf("%v: %.200s", err, xfcc))
		return
	}
	c.from[id]++
	if c.last[id] == nil {
		c.last[id] = map[string]int{}
	}
	c.last[id][issuer]++
}

// of returns the number of requests from the given SPIFFE IDs, excluding those that the test itself sent.
func (c *upstreamCount) of(names ...string) (n int, bad []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, id := range names {
		n += c.from[id] - c.ours[id]
	}
	return n, slices.Clone(c.bad)
}

// own records a successful request that the test itself sent.
func (c *upstreamCount) own(id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ours[id]++
}

// issuers counts an ID's requests since clear, by the issuer of its certificate.
func (c *upstreamCount) issuers(id string) map[string]int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.last[id])
}

func (c *upstreamCount) clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.last)
}

// readXFCC returns the SPIFFE ID and the ID of the issuer in an x-forwarded-client-cert header with one element.
func readXFCC(xfcc string) (id, issuer string, err error) {
	var cert *x509.Certificate
	for field := range strings.SplitSeq(xfcc, ";") {
		name, value, _ := strings.Cut(field, "=")
		switch name {
		case "URI":
			id = value
		case "Cert":
			if cert, err = certFromHeader(strings.Trim(value, `"`)); err != nil {
				return "", "", err
			}
		}
	}
	if id == "" || cert == nil {
		return "", "", errors.New("no URI, or no certificate")
	}
	return id, issuerOf(cert), nil
}

// issuerOf is the ID of a certificate's issuer, as documents and commands have it.
func issuerOf(cert *x509.Certificate) string { return hex.EncodeToString(cert.AuthorityKeyId) }

// ringLoad is a load through one client, and where its requests arrive.
type ringLoad struct {
	*Load
	name string
	id   string // of the client
	to   *ringNode

	mu     sync.Mutex     // guards last
	server map[string]int // requests since clear by the issuer of the server's certificate
}

func (l *ringLoad) see(p Exchange) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.server[issuerOf(p.Server)]++
}

func (l *ringLoad) issuers() map[string]int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.server)
}

func (l *ringLoad) clear() {
	l.mu.Lock()
	defer l.mu.Unlock()
	clear(l.server)
}

// ringKill returns the mean time between kills: $RING_KILL, or the test's default. 0s disables them.
func ringKill(t *testing.T, usual time.Duration) time.Duration {
	t.Helper()
	return ringDuration(t, "RING_KILL", usual)
}

// ringDuration returns the duration in an environment variable, or usual if it is unset.
func ringDuration(t *testing.T, name string, usual time.Duration) time.Duration {
	t.Helper()
	text := os.Getenv(name)
	if text == "" {
		return usual
	}
	d, err := time.ParseDuration(text)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return d
}

// startRing starts a whole ring, and waits until requests succeed on every edge.
func startRing(t *testing.T, cfg ringConfig) *ring {
	t.Helper()
	Tool(t, "envoy")
	r := newRing(t, SharedKube(t), cfg)
	r.startTraffic()
	return r
}

// newRing starts the store and the servers.
func newRing(t *testing.T, k *Kube, cfg ringConfig) *ring {
	t.Helper()
	if cfg.TTL == 0 {
		cfg.TTL = ringDuration(t, "RING_TTL", ringTTL)
	}
	if cfg.Nodes == 0 {
		cfg.Nodes = 4
	}
	if cfg.Servers == 0 {
		cfg.Servers = ringServers
	}
	r := &ring{t: t, cfg: cfg, k: k, store: postgresStore(t), started: time.Now()}
	r.killer = newKiller(r)
	r.startServers()
	return r
}

// startTraffic starts the agents and the proxies, and waits until requests pass everywhere.
func (r *ring) startTraffic() {
	t := r.t
	cfg := r.cfg
	t.Helper()
	r.watchMachine()
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("seed %d; killed: %v", cfg.Seed, r.killer.did)
		}
	})
	ns := r.k.Namespace(t, "ring")
	r.startNodes(ns)
	r.startProbe(ns)
	if cfg.Pilot {
		r.startSidecar(ns)
	}
	r.startLoads()
	r.passes(10, "at first")
	t.Logf("the ring runs %v after its start", time.Since(r.started).Round(time.Millisecond))
}

// watchMachine logs stalls of the machine, to help explain slow runs.
func (r *ring) watchMachine() {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		for last := time.Now(); ctx.Err() == nil; {
			wait(ctx, 100*time.Millisecond)
			if gap := time.Since(last); gap > 2*time.Second {
				r.t.Logf("%s: the machine did nothing for this test for %v", r.at(), gap.Round(time.Millisecond))
			}
			last = time.Now()
		}
	})
	r.t.Cleanup(func() { cancel(); wg.Wait() })
}

// startServers starts the servers on one shared store.
func (r *ring) startServers() {
	r.t.Helper()
	cluster := r.k.StaticCluster(r.t)
	r.sealing = filepath.Join(SocketDir(r.t), "key")
	for i := range r.cfg.Servers {
		state := maps.Clone(r.store.state)
		state["sealingKey"] = r.sealing
		state["replica"] = fmt.Sprintf("chancery-%d", i)
		config := serverYAML{
			State: state, IssuanceLog: "log", Clusters: []clusterYAML{cluster},
			Profile: map[string]string{"defaultTTL": r.cfg.TTL.String(), "maxTTL": r.cfg.TTL.String()},
		}
		if r.cfg.Source != nil {
			r.cfg.Source(i, &config)
		}
		if i == 0 {
			r.servers = append(r.servers, NewServer(r.t, config, r.cfg.Init...))
			r.store.record()
		} else {
			r.servers = append(r.servers, writeServer(r.t, config))
			r.servers[i].Roots = r.servers[0].Roots
		}
		r.servers[i].Start(r.t)
	}
	for _, s := range r.servers {
		s.WaitReady(r.t)
	}
}

func (r *ring) addresses() (all []string) {
	for _, s := range r.servers {
		all = append(all, s.Listen)
	}
	return all
}

// member creates a pod and its agent. The agent has its own file with the current roots, which is never updated.
func (r *ring) member(ns, name string) (Pod, *Agent) {
	r.t.Helper()
	pod := r.k.RunPod(r.t, ns, name, name, "node-"+name)
	roots := filepath.Join(r.t.TempDir(), "roots.pem")
	writeFile(r.t, roots, readFile(r.t, r.servers[0].Roots), 0o600)
	return pod, StartAgent(r.t, r.servers[0], AgentConfig{
		Pod: pod, Token: r.k.BoundToken(r.t, pod, time.Hour, audience), TTL: r.cfg.TTL, Servers: r.addresses(), Roots: roots,
		Cluster: r.cfg.Cluster,
	})
}

// home returns the CA of an Envoy, and creates a namespace in its cluster.
func (r *ring) home(node int, ns string) *ring {
	if r.homes == nil {
		return r
	}
	r.homes[node].k.EnsureNamespace(r.t, ns)
	return r.homes[node]
}

// startNodes starts the Envoys once each one's neighbours are known.
func (r *ring) startNodes(ns string) {
	r.t.Helper()
	sockets := SocketDir(r.t)
	others := ns
	if r.cfg.Also != "" {
		others = r.k.Namespace(r.t, "others")
	}
	for i := range r.cfg.Nodes {
		of := ns
		if i%2 == 1 {
			of = others
		}
		pod, agent := r.home(i, of).member(of, fmt.Sprintf("ring-%d", i))
		r.nodes = append(r.nodes, &ringNode{
			pod: pod, id: pod.SPIFFEID(trustDomain), agent: agent, inbound: filepath.Join(sockets, fmt.Sprintf("in-%d", i)), seen: newUpstreamCount(),
		})
	}
	for i, n := range r.nodes {
		left := r.nodes[(i+len(r.nodes)-1)%len(r.nodes)]
		right := r.nodes[(i+1)%len(r.nodes)]
		in := EnvoyConfig{SDSSocket: n.agent.Socket, PeerURI: left.id, OtherURIs: r.others(append([]string{left.id}, r.guests(ns, i)...)), Upstream: startEcho(r.t, n.seen.add)}
		out := EnvoyConfig{SDSSocket: n.agent.Socket, PeerURI: right.id, OtherURIs: r.others([]string{right.id}), Upstream: right.inbound}
		out.MaxRequests = 5
		if r.cfg.Fresh {
			out.MaxRequests = 1
		}
		n.Envoy = startRingEnvoy(r.t, fmt.Sprintf("ring-%d", i), n.inbound, in, out)
	}
	for _, n := range r.nodes {
		n.WaitReady(r.t)
	}
}

// names returns an identity's SPIFFE ID in each trust domain, starting with id itself.
func (r *ring) names(id string) []string {
	if r.cfg.Also == "" {
		return []string{id}
	}
	return []string{id, strings.Replace(id, "//"+trustDomain+"/", "//"+r.cfg.Also+"/", 1)}
}

// others returns the SPIFFE IDs of the identities in each trust domain, except ids[0] itself.
func (r *ring) others(ids []string) (all []string) {
	for _, id := range ids {
		all = append(all, r.names(id)...)
	}
	return all[1:]
}

// guests returns the IDs that a ring Envoy accepts besides its neighbour's. All accept the service account visitor.
func (r *ring) guests(ns string, node int) []string {
	id := func(account string) string { return Pod{Namespace: ns, ServiceAccount: account}.SPIFFEID(trustDomain) }
	switch node {
	case probeTarget:
		return []string{id("visitor"), id("probe")}
	case sidecarTarget:
		return []string{id("visitor"), id("sidecar")}
	}
	return []string{id("visitor")}
}

// probeTarget and sidecarTarget are the Envoys that the program with go-spiffe and the sidecar of Istio's agent call.
const probeTarget, sidecarTarget = 0, 1

// startSidecar starts Istio's agent, which asks one server, and whose file of roots is kept up to date as a ConfigMap would be.
func (r *ring) startSidecar(ns string) {
	r.t.Helper()
	Tool(r.t, "pilot-agent")
	pod := r.k.RunPod(r.t, ns, "sidecar", "sidecar", "node-sidecar")
	roots := filepath.Join(r.t.TempDir(), "root-cert.pem")
	writeFile(r.t, roots, readFile(r.t, r.servers[0].Roots), 0o600)
	r.probe.follow(roots)
	target := r.nodes[sidecarTarget]
	r.sidecar = StartPilotAgent(r.t, PilotAgentConfig{
		Pod: pod, Token: r.k.BoundToken(r.t, pod, time.Hour, audience), CAAddr: r.servers[0].Listen, CARootFile: roots, SecretTTL: r.cfg.TTL,
		Client: &EnvoyConfig{Name: "sidecar", PeerURI: target.id, Upstream: target.inbound, MaxRequests: 5},
	})
	r.sidecar.Envoy.WaitReady(r.t)
}

// startLoads keeps each client busy.
func (r *ring) startLoads() {
	add := func(name, id string, e *Envoy, to *ringNode) {
		l := &ringLoad{name: name, id: id, to: to, server: map[string]int{}}
		l.Load = StartLoad(r.t, LoadConfig{Addr: e.Listen, Kept: 2, Fresh: 1, Rate: cmp.Or(r.cfg.Rate, 25), Limit: ringLimit, Timeout: ringTimeout, Seen: l.see})
		r.loads = append(r.loads, l)
	}
	for i, n := range r.nodes {
		add(n.Name, n.id, n.Envoy, r.nodes[(i+1)%len(r.nodes)])
	}
	if r.sidecar != nil {
		add("sidecar", Pod{Namespace: r.nodes[0].pod.Namespace, ServiceAccount: "sidecar"}.SPIFFEID(trustDomain), r.sidecar.Envoy, r.nodes[sidecarTarget])
	}
}

// passes waits until n more requests have succeeded on each edge.
func (r *ring) passes(n int, when string) {
	r.t.Helper()
	r.window()
	Eventually(r.t, waitTimeout, fmt.Sprintf("%d requests pass on each edge %s", n, when), func() error {
		for _, l := range r.loads {
			if have := sum(l.issuers()); have < n {
				return fmt.Errorf("%d from %s: %v", have, l.name, l.Report())
			}
		}
		if have := r.probe.since(); have < n {
			return fmt.Errorf("%d by go-spiffe: %v", have, r.probe.report())
		}
		return nil
	})
}

// window begins a new count of the issuers that are seen.
func (r *ring) window() {
	for _, l := range r.loads {
		l.clear()
	}
	for _, n := range r.nodes {
		n.seen.clear()
	}
	r.probe.clear()
}

func sum(counts map[string]int) (n int) {
	for _, c := range counts {
		n += c
	}
	return n
}

// under waits until, for a run of requests, both sides of every edge present only certificates of the given issuer.
func (r *ring) under(issuer string) {
	r.t.Helper()
	only := func(who string, counts map[string]int) error {
		if len(counts) != 1 || counts[issuer] == 0 {
			return fmt.Errorf("%s showed certificates of %v; want only %s", who, counts, issuer)
		}
		return nil
	}
	process.Within(r.t, 2*r.cfg.TTL, "all certificates on the wire are of issuer "+issuer, func() error {
		r.passes(10, "to see whose certificates they show")
		var errs []error
		for _, l := range r.loads {
			errs = append(errs, only("the server of "+l.name, l.issuers()), only("client "+l.name, l.to.seen.issuers(l.id)))
		}
		return errors.Join(append(errs, only("go-spiffe", r.nodes[probeTarget].seen.issuers(r.probe.id)))...)
	})
}

// noneLost stops the load, and checks that no request failed and that the client and server counts match.
func (r *ring) noneLost() {
	r.t.Helper()
	sent := 0
	for _, l := range r.loads {
		report := l.Stop()
		arrived, bad := l.to.seen.of(r.names(l.id)...)
		sent += report.OK + report.Failed
		r.t.Logf("%s: sent %d, answered %d, failed %d; arrived %d; %d and %d certificates", l.name, report.OK+report.Failed, report.OK, report.Failed,
			arrived, len(report.ClientSerials), len(report.ServerSerials))
		if report.Failed > 0 || report.OK == 0 || arrived != report.OK || len(bad) > 0 {
			r.t.Errorf("%s: %d requests failed, %d arrived of %d that were answered; not to be read: %q: %q", l.name, report.Failed, arrived, report.OK, bad, report.Errors)
		}
	}
	report := r.probe.stop()
	arrived, _ := r.nodes[probeTarget].seen.of(r.names(r.probe.id)...)
	r.t.Logf("go-spiffe: sent %d, answered %d, failed %d; arrived %d", report.sent, report.ok, report.sent-report.ok, arrived)
	if report.ok != report.sent || report.ok == 0 || arrived != report.ok {
		r.t.Errorf("go-spiffe: %d of %d requests failed, %d arrived: %q", report.sent-report.ok, report.sent, arrived, report.errors)
	}
	if ran := time.Since(r.started); ran > ringLimit {
		r.t.Errorf("the ring ran for %v; the load ends after %v", ran, ringLimit)
	}
	r.t.Logf("seed %d: %d requests, none lost: %v", r.cfg.Seed, sent+report.sent, !r.t.Failed())
}

// startRingEnvoy starts an Envoy that serves mTLS on a Unix socket as configured by in, and forwards plain HTTP/1.1
// from a port as configured by out. It reconnects to the next Envoy after out.MaxRequests requests, and for each
// request that asks for a fresh connection.
func startRingEnvoy(t testing.TB, name, inbound string, in, out EnvoyConfig) *Envoy {
	t.Helper()
	for _, cfg := range []*EnvoyConfig{&in, &out} {
		cfg.CertName = "default"
		cfg.RootName = "ROOTCA"
	}
	dir := t.TempDir()
	return runEnvoy(t, name, dir, writeTemplate(t, dir, ringBootstrap, map[string]any{"Inbound": inbound, "In": in, "Out": out}))
}

var ringBootstrap = bootstrapTemplate("ring", `{{define "cluster"}}
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        common_http_protocol_options: {max_requests_per_connection: {{.Requests}}}
        explicit_http_config: {http_protocol_options: {}}
    {{- with .Config}}
    type: STATIC
    connect_timeout: 25s
    load_assignment: {{template "upstream" .}}
    transport_socket:
        name: envoy.transport_sockets.tls
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
          max_session_keys: 0
          {{- template "tls" .}}
    {{- end}}
{{end}}{{template "admin"}}
static_resources:
  listeners:
  - name: inbound
    stat_prefix: inbound
    address: {pipe: {path: {{printf "%q" .Inbound}}}}
    filter_chains:
    - transport_socket:
        name: envoy.transport_sockets.tls
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext
          require_client_certificate: true
          disable_stateless_session_resumption: true
          {{- template "tls" .In}}
      filters:
      - name: envoy.filters.network.http_connection_manager
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: inbound
          forward_client_cert_details: SANITIZE_SET
          set_current_client_cert_details: {uri: true, cert: true}
          {{- template "router"}}
          route_config:
            virtual_hosts:
            - name: all
              domains: ["*"]
              response_headers_to_add: [{header: {key: x-client-serial, value: "%DOWNSTREAM_PEER_SERIAL%"}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}]
              routes: [{match: {prefix: /}, route: {cluster: echo, timeout: 0s}}]
  - name: outbound
    address: {socket_address: {address: 127.0.0.1, port_value: 0}}
    filter_chains:
    - filters:
      - name: envoy.filters.network.http_connection_manager
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: outbound
          {{- template "router"}}
          route_config:
            virtual_hosts:
            - name: all
              domains: ["*"]
              response_headers_to_add: [{header: {key: x-server-cert, value: "%UPSTREAM_PEER_CERT%"}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}]
              routes:
              - {match: {prefix: /, headers: [{name: x-fresh, string_match: {exact: "1"}}]}, route: {cluster: fresh, timeout: 0s}}
              - {match: {prefix: /}, route: {cluster: kept, timeout: 0s}}
  clusters:
  - name: kept
    {{- template "cluster" (requests .Out.MaxRequests .Out)}}
  - name: fresh
    {{- template "cluster" (requests 1 .Out)}}
  - name: echo
    type: STATIC
    connect_timeout: 5s
    load_assignment: {{template "upstream" .In}}
{{template "agent" .In}}`)

// wait sleeps to pace a load or the killer. Tests should wait for a condition instead.
func wait(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

package e2e

import (
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// ringClusters is a ring whose Envoys are in three clusters: the first in the parent's, the second in east, and the
// others in west. The embedded ring is the parent's, and has all Envoys and loads.
type ringClusters struct {
	*ring
	east, west *ringSite
	sites      []*ringSite // the parent, east and west
}

// ringSite is the CA of one cluster.
type ringSite struct {
	*ring
	name      string
	link      *parentLink // nil for the parent
	namespace string      // of the account visitor
}

// downstreamAccount is the service account of the downstream servers, which is the same in each cluster.
var downstreamAccount = Pod{Namespace: "chancery", ServiceAccount: "chancery"}

// startRingClusters sets the clusters up as docs/clusters/downstream.md describes, and starts the traffic.
func startRingClusters(t *testing.T, kubes []*Kube, cfg ringConfig) *ringClusters {
	t.Helper()
	cfg.Servers = 2
	cfg.Fresh = true
	cfg.Rate = 10
	if cfg.TTL == 0 {
		cfg.TTL = ringDuration(t, "RING_TTL", clustersTTL)
	}
	r := new(ringClusters)
	east := kubes[1].StaticCluster(t)
	west := kubes[2].StaticCluster(t)
	east.Name = "east"
	west.Name = "west"
	r.ring = r.startSite(t, "parent", kubes[0], cfg, func(_ int, c *serverYAML) {
		c.Clusters = append(c.Clusters, east, west)
		c.Issuers = []map[string]any{{"identity": downstreamAccount.SPIFFEID(trustDomain), "maxLifetime": "168h"}}
	}).ring
	r.east, r.west = r.join("east", kubes[1], cfg), r.join("west", kubes[2], cfg)
	r.allAreCurrent()
	r.homes = []*ring{r.ring, r.east.ring, r.west.ring, r.west.ring}
	r.startTraffic()
	for _, s := range r.sites {
		s.namespace = r.nodes[0].pod.Namespace
		s.started = r.started
		s.k.EnsureNamespace(t, s.namespace)
	}
	t.Cleanup(func() {
		for _, s := range r.sites {
			if t.Failed() {
				t.Logf("in %s:", s.name)
				s.logStatus()
			}
		}
	})
	return r
}

// startSite starts a CA that watches the pods of its own cluster.
func (r *ringClusters) startSite(
	t *testing.T, name string, k *Kube, cfg ringConfig, configure func(server int, c *serverYAML),
) *ringSite {
	t.Helper()
	own := k.Cluster(k.ServerKubeconfig(t))
	own.Name = name
	cfg.Cluster = name
	cfg.Source = func(server int, c *serverYAML) {
		c.Clusters = []clusterYAML{own}
		configure(server, c)
	}
	s := &ringSite{ring: newRing(t, k, cfg), name: name}
	r.sites = append(r.sites, s)
	return s
}

// join starts a CA that follows the parent.
func (r *ringClusters) join(name string, k *Kube, cfg ringConfig) *ringSite {
	t := r.t
	t.Helper()
	pin := strings.TrimSpace(MustRun(t, "machine", "ca-pin", "-c", r.servers[0].Config))
	link := startParentLink(t, r.addresses())
	k.EnsureNamespace(t, downstreamAccount.Namespace)
	cfg.Init = []string{"--root", r.servers[0].Roots}
	s := r.startSite(t, name, k, cfg, func(server int, c *serverYAML) {
		podName := fmt.Sprintf("chancery-%d-%.8s", server, pin) // other tests use the same API server
		pod := k.RunPod(t, downstreamAccount.Namespace, downstreamAccount.ServiceAccount, podName, "node-ca")
		token := filepath.Join(t.TempDir(), "token")
		WriteToken(t, token, k.BoundToken(t, pod, time.Hour, audience))
		c.Parent = map[string]any{"chancery": map[string]any{
			"server": link.addr, "cluster": name, "tokenFile": token, "bundleKey": pin,
		}}
	})
	s.link = link
	return s
}

// allAreCurrent waits until `chancery downstream list` shows that both clusters have applied the parent's state.
func (r *ringClusters) allAreCurrent() {
	r.t.Helper()
	Eventually(r.t, waitTimeout, "both clusters follow the parent", func() error {
		stdout, stderr, err := r.run(r.admin, "downstream", "list", "-o", "json")
		var list struct {
			Clusters []struct{ Current bool }
		}
		if err = errors.Join(err, json.Unmarshal([]byte(stdout), &list)); err != nil || len(list.Clusters) != 2 ||
			!list.Clusters[0].Current || !list.Clusters[1].Current {
			wait(r.t.Context(), 500*time.Millisecond) // each check starts a process
			return fmt.Errorf("%v: %s%s", err, stdout, stderr)
		}
		return nil
	})
}

// leader returns the server that has the lease, or nil.
func (s *ringSite) leader() *Server {
	holder := s.store.holder()
	if i := slices.IndexFunc(s.servers, func(x *Server) bool { return x.yaml.State["replica"] == holder }); i >= 0 {
		return s.servers[i]
	}
	return nil
}

// visitorID is the identity that every Envoy admits. No load uses it.
func (r *ringClusters) visitorID() string {
	return Pod{Namespace: r.east.namespace, ServiceAccount: "visitor"}.SPIFFEID(trustDomain)
}

// requestSVID creates a pod with that identity, which asks for one certificate without an agent.
func (s *ringSite) requestSVID(podName string) (*tls.Certificate, error) {
	s.t.Helper()
	pod := s.k.RunPod(s.t, s.namespace, "visitor", podName, "node-"+podName)
	key, csr, err := newRequest()
	if err != nil {
		return nil, err
	}
	ask := Ask{Token: s.k.BoundToken(s.t, pod, time.Hour, audience), Cluster: s.name, CSR: csrPEM(csr)}
	pems, err := ask.Create(s.t.Context(), s.servers[0].Dial(s.t))
	if err != nil {
		return nil, err
	}
	certs, err := parseCerts([]byte(strings.Join(pems, "\n")))
	if err != nil {
		return nil, err
	}
	var chain [][]byte
	for _, c := range certs {
		chain = append(chain, c.Raw)
	}
	return pairOf(key, chain)
}

// visitor is requestSVID for a request that must succeed.
func (s *ringSite) visitor(podName string) tls.Certificate {
	s.t.Helper()
	cert, err := s.requestSVID(podName)
	if err != nil {
		s.t.Fatalf("pod %s asks %s for a certificate: %v", podName, s.name, err)
	}
	return *cert
}

// parentLink is a cluster's load balancer for the parent's servers. In a partition it delivers nothing, and closes no
// connection, like a network that drops packets.
type parentLink struct {
	addr string

	mu     sync.Mutex
	healed chan struct{} // guarded by mu; closed while there is no partition
}

func startParentLink(t testing.TB, servers []string) *parentLink {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l := &parentLink{addr: listener.Addr().String(), healed: make(chan struct{})}
	l.heal()
	var wg sync.WaitGroup
	wg.Go(func() {
		for turn := 0; ; turn++ {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			first := turn % len(servers)
			wg.Go(func() { l.pass(client, slices.Concat(servers[first:], servers[:first])) })
		}
	})
	t.Cleanup(func() { listener.Close(); l.heal(); wg.Wait() }) // the clients have exited by then
	return l
}

func (l *parentLink) partition() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.healed = make(chan struct{})
}

func (l *parentLink) heal() {
	l.mu.Lock()
	defer l.mu.Unlock()
	select {
	case <-l.healed:
	default:
		close(l.healed)
	}
}

// await returns once there is no partition.
func (l *parentLink) await() {
	l.mu.Lock()
	healed := l.healed
	l.mu.Unlock()
	<-healed
}

// pass connects a client to the first server that is up.
func (l *parentLink) pass(client net.Conn, servers []string) {
	defer client.Close()
	l.await()
	for _, address := range servers {
		server, err := net.Dial("tcp", address)
		if err != nil {
			continue
		}
		go func() {
			io.Copy(server, linkReader{client, l})
			server.Close()
		}()
		io.Copy(client, linkReader{server, l})
		return
	}
}

// linkReader withholds data and errors during a partition.
type linkReader struct {
	from io.Reader
	link *parentLink
}

func (r linkReader) Read(p []byte) (int, error) {
	defer r.link.await()
	return r.from.Read(p)
}

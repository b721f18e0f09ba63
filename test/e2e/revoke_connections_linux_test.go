package e2e

import (
	"crypto/tls"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const (
	// closesWithin is the promise, and sparedFor how long all other connections are watched.
	closesWithin, sparedFor = 30 * time.Second, time.Minute
	// outlivedTTL is the lifetime of the certificates that their connections outlive.
	outlivedTTL = 20 * time.Second
)

const peerServiceYAML = `
{apiVersion: v1, kind: Service,
 metadata: {name: p%[2]d, namespace: %[1]s, annotations: {alpha.istio.io/kubernetes-serviceaccounts: %[3]s}},
 spec: {clusterIP: 10.97.0.%[2]d, ports: [{name: http, port: 8080}, {name: http2, port: 8081}, {name: tcp, port: 9000}]}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, endpoints: [{addresses: [` + podGateway + `]}],
 metadata: {name: p%[2]d, namespace: %[1]s, labels: {kubernetes.io/service-name: p%[2]d, security.istio.io/tlsMode: istio}},
 ports: [{name: http, port: 70%02[2]d}, {name: http2, port: 70%02[2]d}, {name: tcp, port: 70%02[2]d}]}
---`

// closingSite has two pods with real Envoys. The peers call the pod web, and are called by it.
type closingSite struct {
	t          *testing.T
	kube       *Kube
	server     *Server
	issuance   *grpc.ClientConn
	namespace  string
	outside    *netHost
	web, front *netPod
	services   map[string]string // the addresses of web, by protocol
	wake       chan struct{}     // closed when the idle connections are used again
	running    sync.WaitGroup
}

// closingCase is a peer, and what happens to its certificate.
type closingCase struct {
	name string
	ttl  time.Duration
	// revoke has the arguments of `chancery revoke`. SERIAL, ID and ISSUED stand for those of the peer.
	revoke string
	closes bool
	// late is set if the peer gets its certificate during the site's rotation.
	late bool
}

func (c closingCase) isBystander() bool { return c.name == "bystander" }

func newClosingSite(t *testing.T, cases []closingCase) *closingSite {
	s := &closingSite{t: t, outside: newPodNetwork(t), kube: SharedKube(t), wake: make(chan struct{})}
	s.namespace = s.kube.Namespace(t, "closing")
	objects := filepath.Join(t.TempDir(), "mesh.yaml")
	var services strings.Builder
	for i, c := range cases {
		fmt.Fprintf(&services, peerServiceYAML, s.namespace, i+1, c.name)
	}
	writeFile(t, objects, services.String(), 0o644)
	policies := filepath.Join(t.TempDir(), "strict.yaml")
	writeFile(t, policies, "{apiVersion: security.istio.io/v1, kind: PeerAuthentication, "+
		"metadata: {name: default, namespace: "+s.namespace+"}, spec: {mtls: {mode: STRICT}}}", 0o644)
	cluster := s.kube.Cluster(s.kube.AdminKubeconfig)
	s.server = startMachineServer(t, serverYAML{
		Clusters: []clusterYAML{cluster}, Policy: map[string]any{"files": []string{policies}}, IssuanceLog: "log",
		Mesh: map[string]any{"clusters": []map[string]string{{"name": cluster.Name}}, "files": []string{objects}},
	})
	s.issuance = s.server.Dial(t)
	return s
}

func (s *closingSite) startPods() {
	s.web = s.outside.startPod(s.kube, s.server, s.namespace, "web", "node-a", "10.231.0.2")
	s.front = s.outside.startPod(s.kube, s.server, s.namespace, "front", "node-a", "10.231.0.3")
	s.t.Cleanup(s.running.Wait)
	s.services = map[string]string{}
	for _, w := range wireProtocols {
		serveTicks(s.t, s.web.listen(s.t, fmt.Sprint(":", w.port)))
		url := exposePort(s.t, s.kube, s.web, w.name, w.name, int32(w.port), corev1.ServiceInternalTrafficPolicyCluster)
		s.services[w.name] = strings.Trim(strings.TrimPrefix(url, w.name+":"), "/")
	}
	for _, w := range wireProtocols {
		s.front.expect(s.front.envoy, "http://"+s.services[w.name], "")
	}
	s.front.awaitDrained()
	s.web.awaitDrained()
}

func (s *closingSite) admin(args ...string) string {
	return MustRun(s.t, append(args, "-c", s.server.Config)...)
}

// addPeer gives a peer its certificate. The function that it returns renews the one that the peer's server shows.
func (s *closingSite) addPeer(index int, c closingCase) (p *tlsPeer, renew func()) {
	p = &tlsPeer{site: s, name: c.name, index: index, tickets: tls.NewLRUClientSessionCache(1)}
	token := s.kube.BoundToken(s.t, s.kube.RunPod(s.t, s.namespace, c.name, c.name, c.name), time.Hour, audience)
	p.first = p.issue(token, c.ttl)
	p.serving.Store(p.first)
	listener := s.outside.listen(s.t, fmt.Sprintf("%s:70%02d", podGateway, index+1))
	serveTicks(s.t, opaqueListener{tls.NewListener(listener, p.tlsConfig())})
	return p, func() { p.serving.Store(p.issue(token, time.Hour)) }
}

// open opens a peer's connections, for each end, protocol and use.
func (s *closingSite) open(p *tlsPeer) {
	for _, end := range []string{asClient, asServer} {
		for _, w := range wireProtocols {
			Eventually(s.t, waitTimeout, p.name+" works", func() error { return p.callOnce(end, w) })
			for _, use := range []string{requests, stream, idle} {
				name := fmt.Sprintf("%s as the %s, %s", p.name, end, w.name)
				p.traffic = append(p.traffic, s.keepBusy(name, pkitest.Must(p.connect(end, w)), use))
			}
		}
	}
}

// openBetweenPods opens connections through two proxies. Only those with requests can survive a stolen root.
func (s *closingSite) openBetweenPods(onlyRequests bool) (all []*flow) {
	for _, w := range wireProtocols {
		for _, use := range []string{requests, stream, idle} {
			if !onlyRequests || (w.name != "tcp" && use != stream) {
				c := pkitest.Must(connectHTTP(s.front.netns, s.services[w.name], w, nil))
				all = append(all, s.keepBusy("front to web, "+w.name, c, use))
			}
		}
	}
	return all
}

// TestRevocationClosesConnections crosses each kind of revocation with the protocols, both ends, and open, new and
// resumed connections. Every site has a bystander.
func TestRevocationClosesConnections(t *testing.T) {
	t.Parallel()
	skipShort(t)
	bystander := closingCase{name: "bystander", ttl: time.Hour}
	newRoot := closingCase{name: "bystander", ttl: time.Hour, late: true}
	for name, site := range map[string]struct {
		rotate string // flags of `rotate start --root`
		cases  []closingCase
	}{
		"revocations": {cases: []closingCase{
			{name: "before", ttl: time.Hour, revoke: "--issued-before ISSUED --reason keyCompromise", closes: true},
			{name: "routine", ttl: time.Hour, revoke: "--issued-before ISSUED"},
			{name: "identity", ttl: time.Hour, revoke: "ID --reason superseded", closes: true},
			{name: "serial", ttl: time.Hour, revoke: "SERIAL", closes: true},
			{name: "node", ttl: time.Hour, revoke: "--node node", closes: true},
			{name: "superseded", ttl: time.Hour, revoke: "SERIAL --reason superseded"},
			bystander,
			{name: "old-serial", ttl: outlivedTTL, revoke: "SERIAL --reason keyCompromise", closes: true},
			{name: "old-node", ttl: outlivedTTL, revoke: "--node old-node", closes: true},
			{name: "expired", ttl: outlivedTTL},
		}},
		"stolen root":      {"--reason compromised", []closingCase{{name: "thief", ttl: time.Hour, closes: true}, newRoot}},
		"planned rotation": {"--now", []closingCase{{name: "old-root", ttl: time.Hour}, newRoot}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newClosingSite(t, site.cases)
			peers := make([]*tlsPeer, len(site.cases))
			renew := make([]func(), len(site.cases))
			issued := make([]string, len(site.cases))
			add := func(wanted func(closingCase) bool) {
				for i, c := range site.cases {
					if peers[i] != nil || !wanted(c) {
						continue
					}
					peers[i], renew[i] = s.addPeer(i, c)
					issued[i] = time.Now().UTC().Format(time.RFC3339Nano)
					if strings.Contains(c.revoke, "ISSUED") { // a certificate shows its time only roughly
						clock.Sleep(t.Context(), 3*time.Second)
					}
					if s.web != nil {
						s.open(peers[i])
					}
				}
			}

			// Step 1: open the connections. The pods' own certificates are later than every cutoff.
			add(func(c closingCase) bool { return strings.Contains(c.revoke, "ISSUED") })
			s.startPods()
			for _, p := range peers {
				if p != nil {
					s.open(p)
				}
			}
			add(func(c closingCase) bool { return !c.late })
			betweenPods := s.openBetweenPods(site.rotate == "--reason compromised")

			// Step 2: honest servers renew, so that the pod can replace a pooled connection.
			var expiry time.Time
			for i, c := range site.cases {
				if site.rotate == "" && !c.closes && !c.isBystander() {
					renew[i]()
				}
				if c.ttl == outlivedTTL {
					expiry = peers[i].first.Leaf.NotAfter
				}
			}

			// Step 3: revoke or rotate.
			revoked := make([]time.Time, len(site.cases))
			if site.rotate == "" {
				clock.Sleep(t.Context(), time.Until(expiry.Add(time.Second)))
			} else {
				s.admin(append([]string{"rotate", "start", "--root"}, strings.Fields(site.rotate)...)...)
				Eventually(t, waitTimeout, "only the peer lacks the new root", func() error {
					phase, waiting := s.server.progress(t)
					if phase != "distribute" || strings.Contains(waiting, "/sa/web") || strings.Contains(waiting, "/sa/front") {
						return fmt.Errorf("%s: %s", phase, waiting)
					}
					return nil
				})
				s.admin("rotate", "override", "consumers", "--because", "the peer has no agent")
				s.server.awaitPhase(t, "reissue")
				add(func(closingCase) bool { return true })
				if !site.cases[0].closes {
					renew[0]()
				}
				s.admin("rotate", "skip", "--node", peers[0].name, "--because", "the peer has no agent")
				Eventually(t, waitTimeout, "the old root is removed", func() error {
					if phase, waiting := s.server.progress(t); phase != "retire" && phase != "done" {
						return fmt.Errorf("%s: %s", phase, waiting)
					}
					return nil
				})
			}
			for i, c := range site.cases {
				if c.revoke != "" {
					p := peers[i]
					flags := strings.NewReplacer("SERIAL", p.serial(), "ID", p.id(), "ISSUED", issued[i]).Replace(c.revoke)
					s.admin(append([]string{"revoke"}, strings.Fields(flags)...)...)
				}
				revoked[i] = time.Now()
			}

			// Step 4: judge.
			clock.Sleep(t.Context(), closesWithin)
			close(s.wake)
			clock.Sleep(t.Context(), sparedFor-closesWithin)
			for i, c := range site.cases {
				s.judge(c, peers[i], revoked[i])
			}
			for _, x := range betweenPods {
				s.wantFlowing(x)
			}
		})
	}
}

func (s *closingSite) judge(c closingCase, p *tlsPeer, revoked time.Time) {
	var slowest time.Duration
	for _, x := range p.traffic {
		last, _ := x.state()
		slowest = max(slowest, last.Sub(revoked))
		if !c.closes {
			s.wantFlowing(x)
		} else if last.After(revoked.Add(closesWithin)) {
			s.t.Errorf("%s: data has passed %s after the revocation", x.name, last.Sub(revoked))
		}
	}
	if c.closes {
		s.t.Logf("%s: the last data passed after %s", c.name, slowest.Round(100*time.Millisecond))
	}
	for _, w := range wireProtocols {
		for end, want := range map[string]bool{asClient: c.isBystander(), asServer: !c.closes} {
			if err := p.callOnce(end, w); (err == nil) != want {
				s.t.Errorf("%s as the %s, %s, on a new connection: %v", c.name, end, w.name, err)
			}
		}
	}
	if p.resumed.Load() {
		s.t.Errorf("%s has resumed a session", c.name)
	}
}

func (s *closingSite) wantFlowing(x *flow) {
	if last, err := x.state(); err != nil || time.Since(last) > closesWithin {
		s.t.Errorf("%s: the last data passed %s ago: %v", x.name, time.Since(last), err)
	}
}

package e2e

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/policy/gateway"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// listeningSockets returns the inodes of the sockets that listen in the pod.
func (p *netPod) listeningSockets() (inodes []string) {
	const state, inode = 3, 9
	for line := range strings.Lines(string(pkitest.Must(os.ReadFile(fmt.Sprintf("/proc/%d/net/tcp", p.envoy.PID()))))) {
		if fields := strings.Fields(line); fields[state] == "0A" {
			inodes = append(inodes, fields[inode])
		}
	}
	slices.Sort(inodes)
	return inodes
}

// awaitDrained waits until the proxy has the configuration of the running agent, and nothing of an earlier one.
func (p *netPod) awaitDrained() {
	p.t.Helper()
	p.envoy.WaitFor(p.t, waitTimeout, "the proxy follows its agent", func() error {
		if page, err := p.agent.get(p.t, "/proxies"); err != nil || !strings.Contains(string(page), "synced") {
			return fmt.Errorf("/proxies: %s, %v", page, err)
		}
		stats := p.get("http://127.0.0.1:15000/stats?filter=^listener_manager.total_.*ing$")
		if strings.Count(stats, ": 0\n") != 3 {
			return fmt.Errorf("the proxy's statistics: %s", stats)
		}
		return nil
	})
}

// switchAgent replaces the pod's agent by one of a binary, which is empty for the program under test. It returns when
// the proxy would have closed the connections of changed listeners, if its drain time is a second.
func (p *netPod) switchAgent(binary string) {
	p.t.Helper()
	p.agent.Kill()
	p.agent.binary = binary
	p.agent.Start(p.t)
	p.awaitDrained()
	time.Sleep(2 * time.Second) // an agent can report the proxy as synced before it has sent its listeners
	p.awaitDrained()
}

// issuerInUse returns the key ID of the issuer of the proxy's SVID. It asks the proxy: a test that called the agent would
// be a consumer for which rotations wait.
func (p *netPod) issuerInUse() []byte {
	p.t.Helper()
	dump := p.get("http://127.0.0.1:15000/config_dump?resource=dynamic_active_secrets")
	chain := regexp.MustCompile(`"certificate_chain": \{\s*"inline_bytes": "(.*?)"`).FindStringSubmatch(dump)
	if chain == nil {
		p.t.Fatalf("the proxy has no SVID: %s", dump)
	}
	leaf, _ := pem.Decode(pkitest.Must(base64.StdEncoding.DecodeString(chain[1])))
	return pkitest.Must(x509.ParseCertificate(leaf.Bytes)).AuthorityKeyId
}

// agentChange is a restart of an agent with some binary. One that changes the release drains the listeners once.
type agentChange struct {
	name, binary string
	drains       bool
}

// drainAtOnce makes Envoy ask HTTP clients to leave a changed chain at once, and close what remains after a second.
// So a change that should drain nothing, but does, closes connections before a test looks at them.
var drainAtOnce = []string{"--drain-time-s", "1", "--drain-strategy", "immediate"}

// drainSoon leaves a request that is under way the time to end.
var drainSoon = []string{"--drain-time-s", "5", "--drain-strategy", "immediate"}

// upgradeAndRollback are the changes of an agent that begins with the last release.
func upgradeAndRollback(t *testing.T) []agentChange {
	return []agentChange{{"the upgrade", "", true}, {"a restart", "", false}, {"the rollback", releasedBinary(t), true}}
}

// holdHTTP opens a connection, and returns a function that fails the test unless a request succeeds on it.
func holdHTTP(t *testing.T, from netns, address, host string) (request func(after string)) {
	t.Helper()
	conn := pkitest.Must(from.Dial("tcp", address))
	t.Cleanup(func() { conn.Close() })
	responses := bufio.NewReader(conn)
	request = func(after string) {
		t.Helper()
		conn.SetDeadline(time.Now().Add(waitTimeout))
		fmt.Fprintf(conn, "GET / HTTP/1.1\r\nHost: %s\r\n\r\n", host)
		r, err := http.ReadResponse(responses, nil)
		if err != nil || r.StatusCode != http.StatusOK || r.Close {
			t.Fatalf("after %s, the open connection to %s gives %v, %v", after, address, r, err)
		}
		io.Copy(io.Discard, r.Body)
	}
	request("its start")
	return request
}

// keepCalling makes requests on new connections until stop is called. Each lost one fails the test.
func (n *netHost) keepCalling(want string, urls ...string) (stop func()) {
	ctx, cancel := context.WithCancel(n.t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		sent := 0
		for ; clock.Sleep(ctx, 50*time.Millisecond); sent++ {
			url := urls[sent%len(urls)]
			if got := n.get(url); got != want {
				n.t.Errorf("at %s, request %d to %s: got %q, want %q", time.Now().Format(time.StampMilli), sent, url, got, want)
				return
			}
		}
		n.t.Logf("lost none of %d requests", sent)
	})
	return func() { cancel(); wg.Wait() }
}

// The server and the agents go from the last release to this one, back without a command, and forward again. Meanwhile
// a root rotation has moved the called pod, and not its caller. No request is lost. Each change of the release announces
// its drain, and the rotation closes no connection.
func TestAnUpgradeAndItsRollbackLoseNothing(t *testing.T) {
	t.Parallel()
	skipShort(t)
	released := releasedBinary(t)
	outside := newPodNetwork(t)
	k := SharedKube(t)
	front := k.Namespace(t, "front")
	back := k.Namespace(t, "back")
	cluster := k.Cluster(k.AdminKubeconfig)
	policies := t.TempDir()
	writeFile(t, filepath.Join(policies, "strict.yaml"), "{apiVersion: security.istio.io/v1, kind: PeerAuthentication, "+
		"metadata: {name: default, namespace: "+back+"}, spec: {mtls: {mode: STRICT}}}", 0o644)
	s := writeServer(t, serverYAML{
		Clusters: []clusterYAML{cluster}, Policy: map[string]any{"files": []string{policies}},
		Mesh:     map[string]any{"clusters": []map[string]string{{"name": cluster.Name}}},
		Rotation: map[string]any{"readers": "1s"}, IssuanceLog: "log",
	})
	admin := func(args ...string) string {
		t.Helper()
		return mustRunBinary(t, cmp.Or(s.binary, ChanceryBinary(t)), append(args, "-c", s.Config)...)
	}
	s.binary = released
	admin("authority", "init")
	s.Start(t)
	s.WaitReady(t)
	options := podOptions{binary: released, envoyFlags: drainSoon}
	caller := outside.startPodWith(k, s, front, "caller", "node-a", "10.231.0.2", options)
	ledger := outside.startPodWith(k, s, back, "ledger", "node-a", "10.231.0.3", options)
	var urls []string
	for protocol, port := range map[string]int32{"http": 8080, "tcp": 9000} { // on tcp, each request has a handshake
		ledger.serve(int(port), func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "hello") })
		url := exposePort(t, k, ledger, protocol, protocol, port, corev1.ServiceInternalTrafficPolicyCluster)
		urls = append(urls, strings.Replace(url, "tcp", "http", 1))
	}
	for _, url := range urls {
		caller.expect(caller.envoy, url, "hello")
		caller.awaitDrained()
		ledger.awaitDrained()
	}
	defer caller.keepCalling("hello", urls...)()

	admin("rotate", "start", "--root", "--now", "--namespace", back)
	Eventually(t, waitTimeout, "only the called pod has moved", func() error {
		if bytes.Equal(ledger.issuerInUse(), caller.issuerInUse()) {
			return errors.New("both have the same issuer:\n" + admin("rotate", "status"))
		}
		return nil
	})
	for _, change := range []agentChange{
		{"the upgrade", "", true}, {"the rollback", released, true}, {"the second upgrade", "", true},
	} {
		check(t, s.Stop(t, waitTimeout))
		s.binary = change.binary
		s.Start(t)
		s.WaitReady(t)
		ledger.switchAgent(change.binary)
		caller.switchAgent(change.binary)
		for _, p := range []*netPod{caller, ledger} {
			if log := p.agent.Log(); strings.Contains(log, "a running proxy gets changed listeners") != change.drains {
				t.Errorf("%s drains: %t; the agent of %s logs:\n%s", change.name, change.drains, p.Name, log)
			}
		}
		check(t, contains(admin("state", "upgrade", "--dry-run"), "has format 14"))
		s.awaitPhase(t, "issue")
		// The next release to run finds this revocation, and its agents the closures in their cache.
		admin("revoke", "--node", "gone", "--reason", "keyCompromise")
	}
	var held []func(string)
	for _, url := range urls {
		address := strings.Trim(strings.TrimPrefix(url, "http:"), "/")
		held = append(held, holdHTTP(t, caller.netns, address, address))
	}
	admin("rotate", "issue", "--share", "100")
	s.awaitPhase(t, "done")
	for _, request := range held {
		request("the rotation")
	}
}

// No change replaces a listening socket, and an upgraded agent's restart drains nothing again.
func TestAnAgentsUpgradeKeepsSocketsAndDrainsOnce(t *testing.T) {
	t.Parallel()
	skipShort(t)
	const publicIP = "192.88.99.1" // reserved, but a proxy treats the ranges for documentation as private
	outside := newPodNetwork(t)
	k := SharedKube(t)
	outside.configure("addr add " + publicIP + "/32 dev br0")
	cluster := k.Cluster(k.AdminKubeconfig)
	s := NewServer(t, serverYAML{
		Clusters: []clusterYAML{cluster}, Policy: map[string]any{"files": []string{t.TempDir()}},
		Mesh: map[string]any{"clusters": []map[string]string{{"name": cluster.Name}}},
	})
	s.Start(t)
	s.WaitReady(t)
	p := outside.startPodWith(k, s, k.Namespace(t, "upgrade"), "web", "node-a", "10.231.0.2",
		podOptions{binary: releasedBinary(t), envoyFlags: drainAtOnce})
	p.expect(p.envoy, "http://127.0.0.1:15021/healthz/ready", "")
	p.awaitDrained()
	sockets := p.listeningSockets()
	database := outside.listen(t, "0.0.0.0:5432")
	links := map[string][2]net.Conn{}
	connect := func(ip string) {
		database.(*net.TCPListener).SetDeadline(time.Now().Add(time.Minute))
		client := pkitest.Must(p.Dial("tcp4", ip+":5432"))
		server := pkitest.Must(database.Accept())
		t.Cleanup(func() { client.Close(); server.Close() })
		links[ip] = [2]net.Conn{client, server}
	}
	for _, change := range upgradeAndRollback(t) {
		connect(publicIP)
		connect(podGateway)
		p.switchAgent(change.binary)
		if got := p.listeningSockets(); !slices.Equal(got, sockets) {
			t.Errorf("%s replaced the listening sockets %v by %v", change.name, sockets, got)
		}
		for ip, ends := range links {
			io.WriteString(ends[0], "?")
			ends[1].SetDeadline(time.Now().Add(time.Minute))
			if _, err := ends[1].Read(make([]byte, 1)); (err != nil) != change.drains {
				t.Errorf("after %s, reading the connection to %s gives %v", change.name, ip, err)
			}
		}
	}
}

// Services and the hosts of ServiceEntries work after an upgrade and a rollback. A restart between them closes no
// connection to them.
func TestAnAgentsUpgradeWithEntries(t *testing.T) {
	t.Parallel()
	skipShort(t)
	outside := newPodNetwork(t)
	k := SharedKube(t)
	outside.serveOutside()
	go serveEcho(outside.listen(t, "0.0.0.0:6379"))
	namespace := k.Namespace(t, "upgrade")
	cluster := k.Cluster(k.AdminKubeconfig)
	objects := filepath.Join(t.TempDir(), "mesh.yaml")
	writeFile(t, objects, strings.ReplaceAll(egressEntries(t)+`---
{apiVersion: v1, kind: Service, metadata: {name: cache, namespace: shop}, spec: {clusterIP: 10.96.7.7, ports: [{name: tcp, port: 5432}]}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, ports: [{name: tcp, port: 6379}], endpoints: [{addresses: [`+podGateway+`]}],
 metadata: {name: cache, namespace: shop, labels: {kubernetes.io/service-name: cache}}}`, "shop", namespace), 0o644)
	s := NewServer(t, serverYAML{
		Clusters: []clusterYAML{cluster}, Policy: map[string]any{"files": []string{t.TempDir()}},
		Mesh: map[string]any{
			"clusters": []map[string]string{{"name": cluster.Name}}, "files": []string{objects}, "passthrough": false,
			"egressNamespaces": []string{namespace},
		},
	})
	s.Start(t)
	s.WaitReady(t)
	dns, options := outside.serveDNS()
	for _, host := range []string{"payments", "eu.storage", "db"} {
		dns.Set(host+".example.com", paymentsIP)
	}
	options.binary = releasedBinary(t)
	options.envoyFlags = drainAtOnce
	p := outside.startPodWith(k, s, namespace, "web", "node-a", "10.231.0.5", options)
	expectEntries := func() {
		t.Helper()
		for url, want := range map[string]string{
			"payments.example.com": paymentsIP + ":80", "eu.storage.example.com": paymentsIP + ":80",
			"a:5432": paymentsIP + ":5432",
		} {
			p.envoy.WaitFor(t, waitTimeout, url, func() error {
				if got := p.getAt(paymentsIP, "http://"+url); got != want {
					return fmt.Errorf("got %q, want %q", got, want)
				}
				return nil
			})
		}
		p.awaitDrained()
	}
	expectEntries()
	for _, change := range upgradeAndRollback(t) {
		toService := awaitEcho(t, p.netns, "10.96.7.7:5432")
		toHost := holdHTTP(t, p.netns, paymentsIP+":80", "payments.example.com")
		toWildcard := holdHTTP(t, p.netns, paymentsIP+":80", "eu.storage.example.com")
		p.switchAgent(change.binary)
		expectEntries()
		if change.drains {
			continue
		}
		if err := carriesData(toService); err != nil {
			t.Errorf("%s closed the connection to a Service: %v", change.name, err)
		}
		toHost(change.name)
		toWildcard(change.name)
	}
}

// A running gateway of the last release accepts each agent's listeners, and keeps its paths and its egress.
func TestAGatewayFollowsAnAgentsUpgrade(t *testing.T) {
	t.Parallel()
	skipShort(t)
	outside := newPodNetwork(t)
	k := SharedKube(t)
	namespace := k.Namespace(t, "upgrade")
	cluster := k.Cluster(k.AdminKubeconfig)
	objects := filepath.Join(t.TempDir(), "mesh.yaml")
	writeFile(t, objects, `
{type: ExternalService, name: a, tags: {kuma.io/service: a, kuma.io/protocol: http}, networking: {address: "a.test:80"}}
---
{type: ExternalService, name: b, tags: {kuma.io/service: b, kuma.io/protocol: http}, networking: {address: "b.test:80"}}
---
{type: TrafficPermission, name: a, sources: [{match: {kuma.io/service: "*"}}], destinations: [{match: {kuma.io/service: a}}]}
`, 0o644)
	s := NewServer(t, serverYAML{
		Clusters: []clusterYAML{cluster}, Policy: map[string]any{"files": []string{t.TempDir()}},
		Mesh: map[string]any{
			"clusters": []map[string]string{{"name": cluster.Name}}, "files": []string{objects},
			"kuma": map[string]string{"mode": "enforce", "egress": namespace + "/edge"}, "passthrough": true,
		},
	})
	s.Start(t)
	s.WaitReady(t)
	p := outside.startPodWith(k, s, namespace, "edge", "node-a", "10.231.0.6", podOptions{
		labels: map[string]string{gateway.ProxiesLabel: "0", gateway.HTTPSLabel: "8443"}, certDir: gatewayCertificate(t),
		envoyFlags: drainAtOnce, binary: releasedBinary(t),
	})
	exposePort(t, k, p, "edge", "tls", 10002, corev1.ServiceInternalTrafficPolicyCluster)
	p.serve(8080, func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.URL.EscapedPath()) })
	follow := func() {
		t.Helper()
		p.awaitDrained()
		outside.expect(p.envoy, "http://"+p.addr+":8080/a%2Fb", "/a%2Fb")
		p.envoy.WaitFor(t, waitTimeout, "has the egress's chains", func() error {
			dump := p.get("http://127.0.0.1:15000/config_dump?resource=dynamic_listeners&mask=active_state")
			if n := strings.Count(dump, `"stat_prefix": "egress_`); n < 3 { // the statistics of a's network filter count too
				return fmt.Errorf("it has %d", n)
			}
			return nil
		})
		const rejected = "listener_manager.lds.update_rejected"
		if got := p.get("http://127.0.0.1:15000/stats?filter=" + rejected); strings.TrimSpace(got) != rejected+": 0" {
			t.Errorf("the gateway has rejected listeners: %s", got)
		}
	}
	follow()
	for _, change := range upgradeAndRollback(t) {
		p.switchAgent(change.binary)
		follow()
	}
}

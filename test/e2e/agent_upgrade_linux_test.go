package e2e

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/internal/lib/pki/pkitest"
	"github.com/chancery-project/chancery/internal/policies/gateway"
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
	p.envoy.WaitFor(p.t, patience, "the proxy follows its agent", func() error {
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

// A proxy that got its listeners from release 0.3.0 keeps their sockets and its outbound TCP connections.
func TestAnAgentsUpgradeKeepsSocketsAndOutboundConnections(t *testing.T) {
	t.Parallel()
	testSocketsAndConnectionsStay(t, filepath.Join(Tool(t, "released-a5c620ea"), "chancery"), true)
}

func TestAnAgentsUpgradeFromTheLastRelease(t *testing.T) {
	t.Parallel()
	testSocketsAndConnectionsStay(t, filepath.Join(Tool(t, "released-314c7f13"), "chancery"), false)
}

func TestAnAgentsRestartKeepsSocketsAndOutboundConnections(t *testing.T) {
	t.Parallel()
	testSocketsAndConnectionsStay(t, "", false)
}

// testSocketsAndConnectionsStay opens the connections under a released agent, if it is given one. otherOptions says
// that the listeners of that agent have other socket options.
func testSocketsAndConnectionsStay(t *testing.T, released string, otherOptions bool) {
	skipShort(t)
	const publicIP = "198.51.100.1"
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
	p := outside.startPod(k, s, k.Namespace(t, "upgrade"), "web", "node-a", "10.231.0.2", "--drain-time-s", "1")
	restart := func(start func(testing.TB)) {
		t.Helper()
		p.agent.Kill()
		start(t)
		p.awaitDrained()
	}
	expectSockets := func(when string, want []string) {
		t.Helper()
		if got := p.listeningSockets(); !slices.Equal(got, want) {
			t.Errorf("%s replaced the listening sockets %v by %v", when, want, got)
		}
	}
	p.expect(p.envoy, "http://127.0.0.1:15021/healthz/ready", "")
	sockets := p.listeningSockets()
	restart(p.agent.Start)
	expectSockets("a restart", sockets)

	restarts := []string{"a second restart"}
	if released != "" {
		restarts = []string{"the upgrade", "a restart after the upgrade"}
		restart(func(t testing.TB) {
			p.agent.Process = StartProcess(t, ProcessConfig{
				Name: "released-agent", Path: released, Dir: p.agent.dir, Args: []string{"agent", "-c", "agent.yaml"},
			})
			if !otherOptions {
				return
			}
			// It can report the proxy as synced before it has sent its listeners, whose other options need new sockets.
			p.envoy.WaitFor(t, patience, "has the released agent's listeners", func() error {
				if slices.Equal(p.listeningSockets(), sockets) {
					return fmt.Errorf("it still has the sockets %v", sockets)
				}
				return nil
			})
		})
		if otherOptions {
			sockets = p.listeningSockets()
		}
		expectSockets("the rollback", sockets)
	}
	database := outside.listen(t, "0.0.0.0:5432")
	links := map[string][2]net.Conn{}
	database.(*net.TCPListener).SetDeadline(time.Now().Add(time.Minute))
	for _, ip := range []string{podGateway, publicIP} {
		client := pkitest.Must(p.Dial("tcp4", ip+":5432"))
		defer client.Close()
		server := pkitest.Must(database.Accept())
		defer server.Close()
		links[ip] = [2]net.Conn{client, server}
	}
	for _, when := range restarts {
		restart(p.agent.Start)
		expectSockets(when, sockets)
		for ip, ends := range links {
			io.WriteString(ends[0], "?")
			ends[1].SetDeadline(time.Now().Add(time.Minute))
			if _, err := ends[1].Read(make([]byte, 1)); err != nil {
				t.Errorf("%s closed the connection to %s: %v", when, ip, err)
			}
		}
	}
}

// A 0.5.0 agent blocks the destinations that it does not support. Upgrading from 0.5.0 closes no connection to a
// Service, and upgrading from 0.6.0 closes none to an external host either.
func TestAnAgentsUpgradeWithEntries(t *testing.T) {
	t.Parallel()
	skipShort(t)
	Tool(t, "released-33f4ec55")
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
	options.envoyFlags = []string{"--drain-time-s", "1"}
	p := outside.startPodWith(k, s, namespace, "web", "node-a", "10.231.0.5", options)
	expect := func(wildcard, database string) {
		t.Helper()
		for url, want := range map[string]string{
			"payments.example.com": paymentsIP + ":80", "eu.storage.example.com": wildcard, "a:5432": database,
		} {
			p.envoy.WaitFor(t, patience, url, func() error {
				if got := p.getAt(paymentsIP, "http://"+url); got != want {
					return fmt.Errorf("got %q, want %q", got, want)
				}
				return nil
			})
		}
		p.awaitDrained()
	}
	expect(paymentsIP+":80", paymentsIP+":5432")
	conn := awaitEcho(t, p.netns, "10.96.7.7:5432")

	rollBackTo := func(release string) {
		p.agent.Kill()
		p.agent.Process = StartProcess(t, ProcessConfig{
			Name: release, Path: filepath.Join(Tool(t, release), "chancery"), Dir: p.agent.dir,
			Args: []string{"agent", "-c", "agent.yaml"},
		})
	}
	upgrade := func() {
		p.agent.Kill()
		p.agent.Start(t)
		expect(paymentsIP+":80", paymentsIP+":5432")
		check(t, carriesData(conn))
	}
	rollBackTo("released-33f4ec55")
	expect("503", "closed")
	check(t, carriesData(conn))
	upgrade()

	rollBackTo("released-f902e331")
	expect(paymentsIP+":80", paymentsIP+":5432")
	pooled := pkitest.Must(p.netns.Dial("tcp", paymentsIP+":80"))
	defer pooled.Close()
	responses := bufio.NewReader(pooled)
	request := func() {
		t.Helper()
		pooled.SetDeadline(time.Now().Add(patience))
		io.WriteString(pooled, "GET / HTTP/1.1\r\nHost: payments.example.com\r\n\r\n")
		r, err := http.ReadResponse(responses, nil)
		if err != nil || r.StatusCode != http.StatusOK || r.Close {
			t.Fatalf("a connection to an outside host gives %v, %v", r, err)
		}
		io.Copy(io.Discard, r.Body)
	}
	request()
	upgrade()
	request()
}

// A gateway and Kuma's egress get other HTTP chains than under 0.6.0, but Envoy drains none of the old ones.
func TestAnAgentsUpgradeDrainsNoGatewayOrEgress(t *testing.T) {
	t.Parallel()
	skipShort(t)
	released := filepath.Join(Tool(t, "released-f902e331"), "chancery")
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
			"kuma": map[string]string{"mode": "enforce", "egress": namespace + "/edge"},
		},
	})
	s.Start(t)
	s.WaitReady(t)
	p := outside.startPodWith(k, s, namespace, "edge", "node-a", "10.231.0.6", podOptions{
		labels: map[string]string{gateway.ProxiesLabel: "0", gateway.HTTPSLabel: "8443"}, certDir: gatewayCertificate(t),
		envoyFlags: []string{"--drain-time-s", "1"},
	})
	exposePort(t, k, p, "edge", "tls", 10002, corev1.ServiceInternalTrafficPolicyCluster)
	p.serve(8080, func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.URL.EscapedPath()) })
	// follow waits until the proxy has an agent's listeners, and returns the chains of the gateway and the egress.
	follow := func(path string, egressChains int) (chains []string) {
		t.Helper()
		outside.expect(p.envoy, "http://"+p.addr+":8080/a%2Fb", path)
		var dump string
		p.envoy.WaitFor(t, patience, "has the egress's chains", func() error {
			dump = p.get("http://127.0.0.1:15000/config_dump?resource=dynamic_listeners&mask=active_state")
			if n := strings.Count(dump, `"stat_prefix": "egress_`); n != egressChains {
				return fmt.Errorf("it has %d", n)
			}
			return nil
		})
		p.awaitDrained()
		var listeners struct {
			Configs []struct {
				State struct {
					Listener struct {
						Direction string            `json:"traffic_direction"`
						Chains    []json.RawMessage `json:"filter_chains"`
					}
				} `json:"active_state"`
			}
		}
		check(t, json.Unmarshal([]byte(dump), &listeners))
		for _, c := range listeners.Configs {
			for _, chain := range c.State.Listener.Chains {
				var sorted any // Envoy prints the entries of a map in any order
				check(t, json.Unmarshal(chain, &sorted))
				if c.State.Listener.Direction == "INBOUND" {
					chains = append(chains, string(pkitest.Must(json.Marshal(sorted))))
				}
			}
		}
		return chains
	}
	const underReleased, underCurrent = 3, 6 // the statistics of a's network filter count too
	follow("/a%2Fb", underCurrent)
	p.agent.Kill()
	p.agent.Process = StartProcess(t, ProcessConfig{
		Name: "released-agent", Path: released, Dir: p.agent.dir, Args: []string{"agent", "-c", "agent.yaml"},
	})
	before := follow("/a/b", underReleased)
	pooled := pkitest.Must(outside.Dial("tcp", p.addr+":8080"))
	defer pooled.Close()
	responses := bufio.NewReader(pooled)
	request := func() {
		t.Helper()
		pooled.SetDeadline(time.Now().Add(patience))
		io.WriteString(pooled, "GET / HTTP/1.1\r\nHost: a\r\n\r\n")
		r, err := http.ReadResponse(responses, nil)
		if err != nil || r.StatusCode != http.StatusOK || r.Close {
			t.Fatalf("a connection to the gateway gives %v, %v", r, err)
		}
		io.Copy(io.Discard, r.Body)
	}
	request()
	p.agent.Kill()
	p.agent.Start(t)
	after := follow("/a%2Fb", underCurrent)
	request()
	if len(before) < 9 {
		t.Fatalf("only %d chains", len(before))
	}
	for _, chain := range before {
		if !slices.Contains(after, chain) {
			t.Errorf("the upgrade replaces the chain %.3000s", chain)
		}
	}
}

package applications

import (
	"cmp"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/installation"
	"github.com/chancery-project/chancery/test/internal/namespace"
	"github.com/chancery-project/chancery/test/process"
)

const (
	nodeIP   = "10.77.0.1"
	nodeIPv6 = "fd77::1"
	domain   = ".shop.svc.cluster.local"
)

// cluster is one node with its pods, Services and name server. It has no route to anything else.
type cluster struct {
	installation.Installation
	proxies bool
	node    *pod // the node's own namespace, which has no proxy
	dns     process.Nameserver
	tokens  *parts.Tokens

	pods     []*pod
	services map[string]service
	// All scenarios share these pods. The Service "server" selects a, and the headless Service "peers" a, b and c.
	client, a, b, c *pod
}

type service struct {
	clusterIP string // empty for a headless Service
	ports     []int
	pods      []*pod // without proxies, a cluster IP leads to the last
}

func newCluster(t *testing.T, proxies bool, ports []int) *cluster {
	c := &cluster{Installation: installation.New(t), proxies: proxies, services: map[string]service{}}
	c.node = &pod{Network: namespace.NewNetwork(t), name: "node", ip: nodeIP}
	c.Wrapper = []string{"nsenter", "--net=" + c.node.Path()}
	// As on most pod networks, an address without a pod does not answer.
	c.node.IP(t, "address add "+nodeIP+" dev lo", "route add blackhole 10.77.0.0/24")
	c.node.sysctl(t, "ipv4/ip_forward=1", "ipv6/conf/all/forwarding=1", "ipv6/conf/default/accept_dad=0")
	c.startNameserver(t)
	if proxies {
		c.startServer(t)
	}
	c.client = c.addPod(t, "client", "client", 10)
	c.a = c.addPod(t, "a", "server", 11)
	c.b = c.addPod(t, "b", "server", 12)
	c.c = c.addPod(t, "c", "server", 13)
	c.setService(t, "server", service{"10.96.0.10", ports, []*pod{c.a}})
	c.setService(t, "peers", service{"", ports, []*pod{c.a, c.b, c.c}})
	c.startProxies(t, c.pods...)
	return c
}

func (c *cluster) startNameserver(t testing.TB) {
	var conn net.PacketConn
	check(t, c.node.Do(func() (err error) { conn, err = net.ListenPacket("udp", nodeIP+":53"); return err }))
	t.Cleanup(func() { conn.Close() })
	go c.dns.Serve(conn)
	check(t, os.Chmod(c.Write(t, "resolv.conf", process.ResolvConf(nodeIP)), 0o644))
}

func (c *cluster) startServer(t testing.TB) {
	var err error
	c.tokens, err = parts.NewTokens(c.Path("jwks.json"))
	check(t, err)
	check(t, os.Mkdir(c.Path("state"), 0o700))
	c.Write(t, "objects.yaml", "")
	c.Write(t, "policies.yaml", "")
	c.Write(t, "server.yaml", fmt.Sprintf(`
trustDomain: cluster.local
listen: 127.0.0.1:8443
metrics: 127.0.0.1:9443
auditLog: state/audit.jsonl
state: {sqlite: state/state.db}
policy: {files: [policies.yaml]}
mesh: {files: [objects.yaml], passthrough: true}
clusters: [{name: test, issuer: %q, audiences: [%s], jwksFile: jwks.json}]
`, parts.TokenIssuer, parts.TokenAudience))
	c.InitAuthority(t)
	c.node.waitReady(t, c.Start(t, "server", "server.yaml"), "127.0.0.1:9443/readyz")
}

// setService creates or changes a Service, first in DNS and then for the proxies.
func (c *cluster) setService(t testing.TB, name string, s service) {
	var addresses []string
	for _, p := range s.pods {
		addresses = append(addresses, cmp.Or(s.clusterIP, p.ip))
		if s.clusterIP != "" && !c.proxies { // in place of kube-proxy
			p.IP(t, "address replace "+s.clusterIP+" dev lo")
			c.node.IP(t, "route replace "+s.clusterIP+" via "+p.ip)
		}
	}
	c.dns.Set(name+domain, addresses...)
	c.services[name] = s
	c.publish(t)
}

// publish writes the pods and Services to the file that the server watches.
func (c *cluster) publish(t testing.TB) {
	var objects []string
	for _, p := range c.pods {
		objects = append(objects, fmt.Sprintf(`{apiVersion: v1, kind: Pod,
 metadata: {name: %s, namespace: shop, labels: {app: %s, %s: %s},
  annotations: {chancery.dev/exclude-inbound-ports: %q}},
 spec: {serviceAccountName: %[2]s, nodeName: node},
 status: {phase: Running, podIP: %[6]s, podIPs: [{ip: %[6]s}, {ip: %[7]q}],
  conditions: [{type: Ready, status: "True"}]}}`,
			p.name, p.account, mesh.ProxyLabel, mesh.ProxyLabelValue, list(excludedPorts), p.ip, p.ipv6))
	}
	for name, s := range c.services {
		objects = append(objects, s.objects(name)...)
	}
	slices.Sort(objects)
	c.WriteAtomically(t, "objects.yaml", strings.Join(objects, "\n---\n"))
}

// objects returns the Service and its EndpointSlice.
func (s service) objects(name string) []string {
	var ports, endpoints []string
	for _, port := range s.ports {
		prefix := "port"
		if slices.Contains(declaredPorts, port) {
			prefix = "tcp"
		}
		ports = append(ports, fmt.Sprintf("{name: %s-%d, port: %[2]d}", prefix, port))
	}
	for _, p := range s.pods {
		endpoints = append(endpoints, fmt.Sprintf("{addresses: [%s], targetRef: {kind: Pod, name: %s}}", p.ip, p.name))
	}
	return []string{
		fmt.Sprintf(`{apiVersion: v1, kind: Service, metadata: {name: %s, namespace: shop},
 spec: {clusterIP: %s, selector: {app: %s}, ports: [%s]}}`,
			name, cmp.Or(s.clusterIP, "None"), s.pods[0].account, list(ports)),
		fmt.Sprintf(`{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4,
 metadata: {name: %s, namespace: shop, labels: {kubernetes.io/service-name: %[1]s}}, ports: [%s], endpoints: [%s]}`,
			name, list(ports), list(endpoints)),
	}
}

// list separates items by commas.
func list[T any](items []T) string {
	texts := make([]string, len(items))
	for i, item := range items {
		texts[i] = fmt.Sprint(item)
	}
	return strings.Join(texts, ",")
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

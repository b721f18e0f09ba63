package e2e

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// waypointServices has a local and a global Service. Addresses contain the cluster's number.
const waypointServices = `
{apiVersion: v1, kind: Service, metadata: {name: local, namespace: shop, labels: {istio.io/use-waypoint: waypoint}},
 spec: {clusterIP: 10.0.0.%[1]d1, selector: {app: cart}, ports: [{name: http, port: 80, targetPort: 8080}]}}
---
{apiVersion: v1, kind: Service,
 metadata: {name: cart, namespace: shop, labels: {istio.io/use-waypoint: waypoint, istio.io/global: "true"}},
 spec: {clusterIP: 10.0.0.%[1]d2, selector: {app: cart}, ports: [{name: http, port: 80, targetPort: 8080}]}}
`

const waypointSlice = `
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4,
 metadata: {name: %[1]s, namespace: shop, labels: {kubernetes.io/service-name: %[1]s}},
 ports: [%[2]s], endpoints: [{addresses: [%[3]s], targetRef: {kind: Pod, name: %[4]s, namespace: shop}}]}`

// The addresses of c1's Services.
const localService, globalService = "10.0.0.11:80", "10.0.0.12:80"

// waypointCluster has the pods waypoint, cart, web and stranger.
type waypointCluster struct {
	*scopeCluster
	labels   map[string]string // of the waypoint
	policies string            // the policies among its manifests
	envoy    *Process
	requests atomic.Int64 // that cart has received
}

func (c *waypointCluster) pod(t *testing.T, name string) *netHost {
	return &netHost{c.pods[slices.IndexFunc(c.pods, func(p ambientPod) bool { return p.Pod.Name == name })].netns, t}
}

// startWaypointCluster applies the printed manifests, and does the work of Kubernetes' controllers.
func (n *netHost) startWaypointCluster(number int) *waypointCluster {
	t := n.t
	c := &waypointCluster{scopeCluster: &scopeCluster{Kube: StartKube(t), name: fmt.Sprint("c", number)}}
	c.EnsureNamespace(t, "shop")
	c.token = c.BoundToken(t, c.RunPod(t, "shop", "ztunnel", "ztunnel", c.name), time.Hour, audience)
	c.applyAll(t, gatewayCRD+"---"+fmt.Sprintf(waypointServices, number))
	printed := MustRun(t, "proxy", "waypoint", "shop/waypoint", "--backends", "app=cart", "--image", "example.invalid/chancery")
	for text := range strings.SplitSeq(printed, "---") {
		o := new(unstructured.Unstructured)
		check(t, yaml.Unmarshal([]byte(text), o))
		switch o.GetKind() {
		case "AuthorizationPolicy":
			c.policies += "---" + text + "\n"
			continue
		case "Deployment":
			c.labels, _, _ = unstructured.NestedStringMap(o.Object, "spec", "template", "metadata", "labels")
		}
		c.applyAll(t, text)
	}
	for i, name := range []string{"waypoint", "cart", "web", "stranger"} {
		p := ambientPod{c.RunPod(t, "shop", name, name, c.name), newNetns(t), netip.AddrFrom4([4]byte{10, 231, 0, byte(10*number + i)})}
		c.pods = append(c.pods, p)
		n.attach(c.pod(t, name), c.name+name, p.addr.String())
		c.patchPod(t, name, `{"metadata": {"annotations": {"ambient.istio.io/redirection": "enabled"}}}`)
		c.patchPod(t, name, fmt.Sprintf(`{"status": {"podIP": "%s", "podIPs": [{"ip": "%[1]s"}],
			"conditions": [{"type": "Ready", "status": "True"}]}}`, p.addr), "status")
	}
	c.patchPod(t, "waypoint", fmt.Sprintf(`{"metadata": {"labels": %s}}`, pkitest.Must(json.Marshal(c.labels))))
	c.applyAll(t, fmt.Sprintf(waypointSlice, "waypoint", "{name: mesh, port: 15008}", c.pods[0].addr, "waypoint"))
	for _, service := range []string{"local", "cart"} {
		c.applyAll(t, fmt.Sprintf(waypointSlice, service, "{name: http, port: 8080}", c.pods[1].addr, "cart"))
	}
	c.pod(t, "cart").serve(8080, func(w http.ResponseWriter, r *http.Request) {
		c.requests.Add(1)
		fmt.Fprint(w, c.name, " ", filepath.Base(r.Header.Get("X-Forwarded-Client-Cert")))
	})
	return c
}

func (c *waypointCluster) startEnvoy(t *testing.T, s *Server) {
	p := c.pods[0]
	a := StartAgent(t, s, AgentConfig{
		Pod: p.Pod, Cluster: c.name, Token: c.BoundToken(t, p.Pod, time.Hour, audience), TTL: time.Hour, Labels: c.labels,
	})
	c.envoy = c.pod(t, "waypoint").start(c.name+"-waypoint", Tool(t, "envoy"), "--concurrency", "1", "--disable-hot-restart",
		"-l", "warn", "--config-yaml", MustRun(t, "proxy", "bootstrap", "--waypoint", "--socket", a.Socket, "--pod-ip", p.addr.String()))
}

func (c *waypointCluster) cartPod() string { return c.pods[1].addr.String() + ":8080" }

// setCartReady changes the pod cart and its slices.
func (c *waypointCluster) setCartReady(t *testing.T, ready string) {
	c.patchPod(t, "cart", `{"status": {"conditions": [{"type": "Ready", "status": "`+ready+`"}]}}`, "status")
	patch := `[{"op": "add", "path": "/endpoints/0/conditions", "value": {"ready": ` + strings.ToLower(ready) + `}}]`
	for _, name := range []string{"local", "cart"} {
		check(t, c.Client.RESTClient().Patch(types.JSONPatchType).Body([]byte(patch)).
			AbsPath("/apis/discovery.k8s.io/v1/namespaces/shop/endpointslices", name).Do(t.Context()).Error())
	}
}

// usePods sends the calls to the address of the pod cart through the waypoint, or stops that.
func (c *waypointCluster) usePods(t *testing.T, on bool) {
	label := func(key, value string) string {
		return fmt.Sprintf(`{"metadata": {"labels": {%q: %s}}}`, key, map[bool]string{true: value, false: "null"}[on])
	}
	check(t, c.Client.RESTClient().Patch(types.MergePatchType).
		AbsPath("/apis/gateway.networking.k8s.io/v1/namespaces/shop/gateways/waypoint").
		Body([]byte(label("istio.io/waypoint-for", `"all"`))).Do(t.Context()).Error())
	c.patchPod(t, "cart", label("istio.io/use-waypoint", `"waypoint"`))
}

// expectWithHeader sends the waypoint what its ztunnel would.
func (c *waypointCluster) expectWithHeader(t *testing.T, caller, dialed, path, want string) {
	t.Helper()
	c.envoy.WaitFor(t, waitTimeout, caller+" calls "+dialed+path, func() error {
		conn, err := c.pods[0].Dial("tcp", "127.0.0.1:15088")
		if err != nil {
			return err
		}
		defer conn.Close()
		conn.SetDeadline(time.Now().Add(20 * time.Second))
		conn.Write(process.ZtunnelHeader(c.pods[2].addr, netip.MustParseAddrPort(dialed), "spiffe://"+trustDomain+"/ns/shop/sa/"+caller))
		fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: cart\r\nConnection: close\r\n\r\n", path)
		got := []byte("closed")
		if r, err := http.ReadResponse(bufio.NewReader(conn), nil); err == nil {
			got, _ = io.ReadAll(r.Body)
		}
		if string(got) != want {
			return fmt.Errorf("got %q, want %q", got, want)
		}
		return nil
	})
}

// captureForZtunnel sends a pod's outgoing connections to its ztunnel, as Istio's CNI plugin does.
func (n netns) captureForZtunnel(t *testing.T) {
	const ztunnelMark, outboundPort = 1337, 15001
	c := pkitest.Must(nftables.New(nftables.WithNetNSFd(int(n.Fd()))))
	table := c.AddTable(&nftables.Table{Family: nftables.TableFamilyIPv4, Name: "test"})
	c.AddRule(&nftables.Rule{Table: table, Chain: c.AddChain(&nftables.Chain{
		Name: "out", Table: table, Type: nftables.ChainTypeNAT, Hooknum: nftables.ChainHookOutput,
		Priority: nftables.ChainPriorityNATDest,
	}), Exprs: []expr.Any{
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1},
		&expr.Cmp{Register: 1, Data: []byte{unix.IPPROTO_TCP}},
		&expr.Meta{Key: expr.MetaKeyMARK, Register: 1},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: binaryutil.NativeEndian.PutUint32(ztunnelMark)},
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: 16, Len: 1},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: []byte{127}},
		&expr.Immediate{Register: 1, Data: binaryutil.BigEndian.PutUint16(outboundPort)},
		&expr.Redir{RegisterProtoMin: 1},
	}})
	check(t, c.Flush())
}

// guardWaypoint does what a node agent does when a waypoint connects, with a real installer.
func (n netns) guardWaypoint(t *testing.T) {
	dir := t.TempDir()
	ctx, cancel := context.WithCancel(t.Context())
	var installer sync.WaitGroup
	defer installer.Wait()
	defer cancel()
	installer.Go(func() { capture.Installer{Node: []netip.Addr{netip.MustParseAddr(podGateway)}}.Serve(ctx, dir+"/i") })
	agent := pkitest.Must(net.ListenUnix("unix", &net.UnixAddr{Name: dir + "/a"}))
	defer agent.Close()
	defer pkitest.Must(n.Dial("unix", dir+"/a")).Close()
	envoy := pkitest.Must(agent.AcceptUnix())
	defer envoy.Close()
	Eventually(t, waitTimeout, "the waypoint is guarded", func() error { return capture.GuardWaypoint(ctx, envoy, dir+"/i") })
}

// TestWaypointsOnTwoClusters follows docs/move-in/ztunnel.md. The pods are network namespaces.
func TestWaypointsOnTwoClusters(t *testing.T) {
	skipShort(t)
	t.Parallel()
	Tool(t, "envoy")
	network := newPodNetwork(t)
	c1 := network.startWaypointCluster(1)
	c2 := network.startWaypointCluster(2)
	policies := filepath.Join(t.TempDir(), "policies.yaml")
	writeFile(t, policies, firstManifest(t, "docs/move-in/ztunnel.md")+c1.policies, 0o600)
	s := NewServer(t, serverYAML{
		Clusters: []clusterYAML{c1.config(t), c2.config(t)},
		Policy:   map[string]any{"files": []string{policies}, "providers": []map[string]string{{"name": "node", "type": "agent"}}},
		Mesh:     map[string]any{"clusters": []map[string]string{{"name": "c1"}, {"name": "c2"}}, "ztunnel": struct{}{}},
	})
	s.Start(t)
	s.WaitReady(t)
	for _, c := range []*waypointCluster{c1, c2} {
		c.startEnvoy(t, s)
		c.expectWithHeader(t, "web", globalService, "/items", c.name+" web")
		c.expectWithHeader(t, "web", globalService, "/admin", "RBAC: access denied")
		c.expectWithHeader(t, "stranger", globalService, "/items", "RBAC: access denied")
	}
	c1.expectWithHeader(t, "stranger", localService, "/admin", "c1 stranger")
	c2.expectWithHeader(t, "web", localService, "/items", "closed")

	for _, x := range [][4]string{
		{"web", "local", "/items", "is allowed, and"},
		{"web", "cart", "/items", "no known obstacle, but the backends in cluster c2 were not checked"},
		{"web", "cart", "/admin", "has a problem: shop/waypoint:80: GET /admin is denied"},
		{"stranger", "cart", "/items", "has a problem: shop/waypoint:80: GET /items is denied"},
	} {
		out, stderr, _ := Run(t, "", "why", "-c", s.Config, "--cluster", "c1", "--from", "shop/"+x[0],
			"--to", "shop/"+x[1]+":80", "--path", x[2])
		if !strings.Contains(out, x[3]) || strings.Contains(out, "can avoid") {
			t.Errorf("why, for %q:\n%s%s", x, out, stderr)
		}
	}

	// Now the agent decides too, as a CUSTOM provider, and the backends admit everyone.
	writeFile(t, policies, strings.Replace(firstManifest(t, "docs/move-in/ztunnel.md"), "/items", "/asked", 1)+`---
{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: ask, namespace: shop},
 spec: {targetRefs: [{kind: Service, name: cart}], action: CUSTOM, provider: {name: node}, rules: [{}]}}`, 0o600)
	c1.expectWithHeader(t, "web", globalService, "/asked", "c1 web")
	Eventually(t, waitTimeout, "why names the way past the waypoint", func() error {
		out, _, _ := Run(t, "", "why", "-c", s.Config, "--cluster", "c1", "--from", "shop/stranger", "--to", "shop/cart:80")
		if !strings.Contains(out, "can avoid the waypoint's policies by dialing shop/cart:8080") {
			return errors.New(out)
		}
		return nil
	})

	expectStatus := func(finding string, present bool) {
		t.Helper()
		Eventually(t, waitTimeout, "status follows "+finding, func() error {
			if out, _, _ := Run(t, "", "status", "-o", "json", "-c", s.Config); strings.Contains(out, finding) != present {
				return errors.New(out)
			}
			return nil
		})
	}
	expectStatus("clients can avoid the waypoint", true)
	expectStatus("its agent has no capture installer", true)

	const allowNothing = `---
{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: allow-nothing, namespace: shop}, spec: {}}
---
{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: local, namespace: shop},
 spec: {targetRefs: [{kind: Service, name: local}], rules: [{}]}}`
	writeFile(t, policies, firstManifest(t, "docs/move-in/ztunnel.md")+c1.policies+allowNothing, 0o600)
	expectStatus("policy.unenforced", false)
	out, _, _ := Run(t, "", "why", "-c", s.Config, "--cluster", "c1", "--from", "shop/web", "--to", "shop/local:80")
	if !strings.Contains(out, "is allowed, and") {
		t.Errorf("beside allow-nothing, why says:\n%s", out)
	}

	c1.setCartReady(t, "False")
	Eventually(t, waitTimeout, "why follows the failover", func() error {
		out, _, _ := Run(t, "", "why", "-c", s.Config, "--cluster", "c1", "--from", "shop/web", "--to", "shop/cart:80",
			"--path", "/items")
		if !strings.Contains(out, "no known obstacle") || strings.Contains(out, "passes c1/") {
			return errors.New(out)
		}
		return nil
	})
	c1.setCartReady(t, "True")

	c1.expectWithHeader(t, "web", c1.cartPod(), "/items", "closed")
	usePods := func(on bool) {
		for _, c := range []*waypointCluster{c1, c2} {
			c.usePods(t, on)
		}
	}
	usePods(true)
	expectStatus("through the waypoint", true)
	onGateway := strings.Replace(firstManifest(t, "docs/move-in/ztunnel.md"), "name: cart,", "name: pods,", 1)
	onGateway = strings.Replace(onGateway, `Service, group: "", name: cart`,
		"Gateway, group: gateway.networking.k8s.io, name: waypoint", 1)
	writeFile(t, policies, onGateway+"\n---\n"+readFile(t, policies), 0o600)
	expectStatus("policy.unenforced", false)
	c1.expectWithHeader(t, "stranger", c1.cartPod(), "/items", "RBAC: access denied")
	c1.expectWithHeader(t, "web", c1.cartPod(), "/items", "c1 web")
	c1.expectWithHeader(t, "web", c2.cartPod(), "/items", "c2 web")
	c1.expectWithHeader(t, "web", c1.pods[3].addr.String()+":8080", "/items", "closed")
	usePods(false)
	c1.expectWithHeader(t, "web", c1.cartPod(), "/items", "closed")

	t.Run("real ztunnels", func(t *testing.T) { testWaypointsWithZtunnels(t, s, &netHost{network.netns, t}, c1, c2) })
}

func testWaypointsWithZtunnels(t *testing.T, s *Server, outsider *netHost, c1, c2 *waypointCluster) {
	needZtunnel(t)
	for _, c := range []*waypointCluster{c1, c2} {
		c.envoy.Kill() // its connections predate the capture
		for _, p := range c.pods {
			p.captureForZtunnel(t)
		}
		c.pods[0].guardWaypoint(t)
		c.pods[0].redirect(t, 15088, 15006)
		c.pods[1].redirect(t, 8080, 15006)
		startZtunnel(t, s, newNetns(t), c.token, c.pods, "CA_ROOT_CA="+s.Roots, "XDS_ROOT_CA="+s.Roots,
			"XDS_ADDRESS=https://localhost:8443", "ISTIO_META_CLUSTER_ID="+c.name)
		c.startEnvoy(t, s)
	}
	web := c1.pod(t, "web")
	stranger := c1.pod(t, "stranger")
	expect := func(from *netHost, target, want string) {
		t.Helper()
		c2.envoy.WaitFor(t, waitTimeout, target+" answers alike 20 times", func() error {
			for range 20 {
				if got := from.get("http://" + target); got != want {
					return fmt.Errorf("got %q, want %q", got, want)
				}
			}
			return nil
		})
	}
	denialsHold := func() {
		t.Helper()
		before := c1.requests.Load() + c2.requests.Load()
		expect(web, globalService+"/admin", "403")
		expect(stranger, globalService+"/items", "403")
		if c1.requests.Load()+c2.requests.Load() != before {
			t.Error("a denied request has reached a backend")
		}
	}
	bothServe := func() {
		t.Helper()
		web.expect(c1.envoy, "http://"+globalService+"/items", "c1 web")
		web.expect(c2.envoy, "http://"+globalService+"/items", "c2 web")
	}
	bothServe()
	denialsHold()
	expect(web, localService, "c1 web")

	if _, err := c1.pods[0].Dial("tcp", "127.0.0.1:15088"); !errors.Is(err, unix.ECONNREFUSED) {
		t.Errorf("a process in the waypoint's pod connects to its listener: %v", err)
	}
	before := c1.requests.Load() + c2.requests.Load()
	forged := process.ZtunnelHeader(c1.pods[2].addr, netip.MustParseAddrPort(globalService), c1.pods[2].SPIFFEID(trustDomain))
	for _, from := range []*netHost{stranger, outsider} {
		expect(from, c1.pods[1].addr.String()+":8080/items", "closed")
		for _, to := range []string{c1.pods[0].addr.String() + ":15088", globalService} {
			if conn, err := from.Dial("tcp", to); err == nil {
				conn.SetDeadline(time.Now().Add(20 * time.Second))
				fmt.Fprintf(conn, "%sGET /items HTTP/1.1\r\nHost: cart\r\nConnection: close\r\n\r\n", forged)
				io.Copy(io.Discard, conn)
				conn.Close()
			}
		}
	}
	if c1.requests.Load()+c2.requests.Load() != before {
		t.Error("a client has reached the backend past the waypoint, or with a header of its own")
	}

	// The Service's own pods are down.
	c1.setCartReady(t, "False")
	expect(web, globalService+"/items", "c2 web")
	denialsHold()
	before = c2.requests.Load()
	if expect(web, localService, "503"); c2.requests.Load() != before {
		t.Error("without local pods, a call to the local Service has left its cluster")
	}
	c1.setCartReady(t, "True")
	c2.setCartReady(t, "False")
	expect(web, globalService+"/items", "c1 web")
	c2.setCartReady(t, "True")
	bothServe()

	// Calls to pods pass the Gateway's policies.
	for _, c := range []*waypointCluster{c1, c2} {
		c.usePods(t, true)
	}
	for _, c := range []*waypointCluster{c1, c2} {
		expect(web, c.cartPod()+"/items", c.name+" web")
		before = c.requests.Load()
		expect(web, c.cartPod()+"/admin", "403")
		if expect(stranger, c.cartPod()+"/items", "403"); c.requests.Load() != before {
			t.Error("a denied request has reached a pod")
		}
	}

	// A Service without a selector lists the pod by its address alone. Only mutual TLS gets past the pod's policies.
	c1.applyAll(t, `{apiVersion: v1, kind: Service, metadata: {name: manual, namespace: shop},
 spec: {clusterIP: 10.0.0.13, ports: [{name: http, port: 80}]}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, ports: [{name: http, port: 8080}],
 metadata: {name: manual, namespace: shop, labels: {kubernetes.io/service-name: manual}},
 endpoints: [{addresses: [`+c1.pods[1].addr.String()+`]}]}`)
	c1.pod(t, "waypoint").expect(c1.envoy, "http://10.0.0.13/items", "c1 .")

	c1.envoy.Kill()
	c1.setWaypointReady(t, "False")
	expect(web, globalService+"/items", "c2 web")
	denialsHold()
	before = c2.requests.Load()
	if expect(web, localService, "closed"); c2.requests.Load() != before {
		t.Error("a call to the local Service has left its cluster")
	}

	c1.startEnvoy(t, s)
	c1.setWaypointReady(t, "True")
	bothServe()
}

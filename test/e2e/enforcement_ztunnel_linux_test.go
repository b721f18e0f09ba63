package e2e

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/net/proxy"
	"golang.org/x/sys/unix"

	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/test/process"
)

// guardedPod is the pod shop/client behind a real ztunnel. It echoes on port 8080.
type guardedPod struct {
	*Server
	cluster         *scopeCluster
	policies, addr  string
	to              netns
	mtls, plaintext proxy.Dialer // from another pod, through its ztunnel or past it
}

const selectsGuarded = "selector: {matchLabels: {app: client}}, "

func startGuardedPod(t *testing.T, mesh map[string]any) *guardedPod {
	needZtunnel(t)
	t.Parallel()
	c := startScopeCluster(t, "c1", 10)
	from, to := &c.pods[0], &c.pods[1]
	from.netns = newNetns(t)
	to.netns = newNetns(t)
	g := &guardedPod{
		cluster: c, policies: filepath.Join(t.TempDir(), "policies.yaml"), addr: to.addr.String() + ":8080",
		to: to.netns, plaintext: from.netns,
	}
	g.permit(t)
	mesh["clusters"] = []map[string]string{{"name": "c1"}}
	mesh["ztunnel"] = struct{}{}
	cluster := c.config(t)
	cluster.Kubeconfig = c.AdminKubeconfig // for Kuma's kinds
	g.Server = NewServer(t, serverYAML{
		Clusters: []clusterYAML{cluster}, Policy: map[string]any{"files": []string{g.policies}}, Mesh: mesh,
	})
	g.Start(t)
	g.WaitReady(t)
	g.awaitOutput(t, "mesh status", "passthrough is", true)
	from.ip(t, "link add eth0 type veth peer name eth0 netns "+to.path())
	for _, p := range c.pods {
		p.ip(t, "address add "+p.addr.String()+"/24 dev eth0")
		p.ip(t, "link set eth0 up")
	}
	to.redirect(t, 8080, 15006)
	go serveEcho(to.listen(t, ":8080"))
	startZtunnel(t, g.Server, newNetns(t), c.token, c.pods, "CA_ROOT_CA="+g.Roots, "XDS_ROOT_CA="+g.Roots,
		"XDS_ADDRESS=https://localhost:8443", "ISTIO_META_CLUSTER_ID=c1")
	var err error
	g.mtls, err = proxy.SOCKS5("tcp", "127.0.0.1:15080", nil, from.netns)
	check(t, err)
	return g
}

func serveEcho(l net.Listener) {
	for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
		go func() { io.Copy(conn, conn); conn.Close() }()
	}
}

// redirect sends the connections that arrive for a port to another, as Istio's CNI plugin does.
func (n netns) redirect(t *testing.T, port, to uint16) {
	c, err := nftables.New(nftables.WithNetNSFd(int(n.Fd())))
	check(t, err)
	table := c.AddTable(&nftables.Table{Family: nftables.TableFamilyIPv4, Name: "test"})
	c.AddRule(&nftables.Rule{Table: table, Chain: c.AddChain(&nftables.Chain{
		Name: "in", Table: table, Type: nftables.ChainTypeNAT, Hooknum: nftables.ChainHookPrerouting,
		Priority: nftables.ChainPriorityNATDest,
	}), Exprs: []expr.Any{
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1},
		&expr.Cmp{Register: 1, Data: []byte{unix.IPPROTO_TCP}},
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2},
		&expr.Cmp{Register: 1, Data: binaryutil.BigEndian.PutUint16(port)},
		&expr.Immediate{Register: 1, Data: binaryutil.BigEndian.PutUint16(to)},
		&expr.Redir{RegisterProtoMin: 1},
	}})
	check(t, c.Flush())
}

// set replaces all policies.
func (g *guardedPod) set(t *testing.T, manifests string) {
	writeFile(t, g.policies+".next", manifests, 0o600)
	check(t, os.Rename(g.policies+".next", g.policies))
}

func (g *guardedPod) permit(t *testing.T) {
	g.set(t, guardedBy("PeerAuthentication", "mtls: {mode: PERMISSIVE}"))
}

func guardedBy(kind, spec string) string {
	return `{apiVersion: security.istio.io/v1, kind: ` + kind + `, metadata: {name: p, namespace: shop},
 spec: {` + selectsGuarded + spec + "}}\n"
}

func carriesData(conn net.Conn) error {
	conn.SetDeadline(time.Now().Add(20 * time.Second))
	io.WriteString(conn, "x")
	_, err := conn.Read(make([]byte, 1))
	return err
}

// connectEcho returns a connection that has carried data.
func connectEcho(from proxy.Dialer, addr string) (net.Conn, error) {
	conn, err := from.Dial("tcp", addr)
	if err != nil {
		return nil, err
	}
	if err := carriesData(conn); err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

func awaitEcho(t *testing.T, from proxy.Dialer, addr string) (conn net.Conn) {
	t.Helper()
	Eventually(t, waitTimeout, "a connection to "+addr+" is open", func() (err error) {
		conn, err = connectEcho(from, addr)
		return err
	})
	t.Cleanup(func() { conn.Close() })
	return conn
}

func awaitClosed(t *testing.T, conn net.Conn, by string) {
	t.Helper()
	process.Within(t, 30*time.Second, "the connection is closed by "+by, func() error {
		if carriesData(conn) == nil {
			return errors.New("it still carries data")
		}
		return nil
	})
}

// Each policy forbids the open connection. The status must name the outcome that the table has for it.
func TestZtunnelClosesOpenConnections(t *testing.T) {
	g := startGuardedPod(t, map[string]any{})
	const server = `{apiVersion: policy.linkerd.io/v1beta3, kind: Server, metadata: {name: p, namespace: shop},
 spec: {podSelector: {matchLabels: {app: client}}, port: 8080, accessPolicy: %s}}` + "\n---\n"
	const route = `{apiVersion: policy.linkerd.io/v1beta3, kind: HTTPRoute, metadata: {name: p, namespace: shop},
 spec: {parentRefs: [{group: policy.linkerd.io, kind: Server, name: p}], rules: [{matches: [{method: GET}]}]}}`
	authorization := func(spec string) string { return guardedBy("AuthorizationPolicy", spec) }
	for _, x := range []struct {
		row      *enforcement.Restriction
		from     proxy.Dialer
		manifest string
	}{
		{enforcement.Strict, g.plaintext, guardedBy("PeerAuthentication", "mtls: {mode: STRICT}")},
		{enforcement.Authorization, g.mtls, authorization("action: DENY, rules: [{}]")},
		{enforcement.Authorization, g.mtls, authorization("rules: [{from: [{source: {namespaces: [other]}}]}]")},
		{enforcement.HTTPAllow, g.mtls, authorization("rules: [{to: [{operation: {methods: [GET]}}]}]")},
		{enforcement.HTTPDeny, g.mtls, authorization("action: DENY, rules: [{to: [{operation: {paths: [/a]}}]}]")},
		{enforcement.Custom, g.mtls, authorization("action: CUSTOM, provider: {name: opa}, rules: [{}]")},
		{enforcement.LinkerdPorts, g.mtls, fmt.Sprintf(server, "deny")},
		{enforcement.LinkerdRoutes, g.mtls, fmt.Sprintf(server, "all-unauthenticated") + route},
	} {
		g.permit(t)
		g.awaitOutput(t, "policy status", "PeerAuthentication shop/p: accepted", true)
		conn := awaitEcho(t, x.from, g.addr)
		g.set(t, x.manifest)
		awaitClosed(t, conn, x.manifest)
		if _, err := connectEcho(x.from, g.addr); err == nil {
			t.Errorf("a new connection passes %s", x.manifest)
		}
		g.awaitCell(t, x.row, "policy status", true)
		if x.row == enforcement.Strict {
			awaitEcho(t, g.mtls, g.addr)
		}
	}
}

// awaitCell waits until a command reports the table's outcome for ztunnel, which must agree with what happened.
func (g *guardedPod) awaitCell(t *testing.T, row *enforcement.Restriction, command string, refused bool) {
	t.Helper()
	v := row.Judge(dataplane.Ztunnel, enforcement.ServesZtunnel, true)
	if v.Holds() != refused {
		t.Errorf("%s: ztunnel refuses the connection: %t; the table says %s", row.Name, refused, v.Outcome)
	}
	outcome, _, _ := strings.Cut(v.Warning(), " for ")
	g.awaitOutput(t, command, " "+outcome+" for ", true)
	if g.awaitOutput(t, command, v.Reason, true); v.Gap() {
		g.awaitOutput(t, "status", v.Reason, true)
	}
}

func TestZtunnelPassesWhatTheTableSays(t *testing.T) {
	objects := filepath.Join(t.TempDir(), "mesh.yaml")
	writeFile(t, objects, `{type: ExternalService, mesh: default, name: pay, tags: {kuma.io/service: pay},
 networking: {address: "192.0.2.98:9090"}}
---
{apiVersion: networking.istio.io/v1, kind: DestinationRule, metadata: {name: envoy, namespace: shop},
 spec: {host: envoy, trafficPolicy: {tls: {mode: ISTIO_MUTUAL}}}}
---
{apiVersion: v1, kind: Service, metadata: {name: envoy, namespace: shop},
 spec: {clusterIP: 192.0.2.96, ports: [{name: tcp, port: 9090}]}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, ports: [{name: tcp, port: 9090}],
 metadata: {name: envoy, namespace: shop, labels: {kubernetes.io/service-name: envoy}},
 endpoints: [{addresses: [192.0.2.97]}]}`, 0o600)
	g := startGuardedPod(t, map[string]any{
		"files": []string{objects}, "passthrough": false, "kuma": map[string]string{"mode": "enforce"},
	})

	// The DENY on another port shows that ztunnel has received the policy beside it.
	const marker = `---
{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: marker, namespace: shop},
 spec: {action: DENY, rules: [{to: [{operation: {ports: ["8081"]}}]}]}}`
	go serveEcho(g.to.listen(t, ":8081"))
	for row, manifest := range map[*enforcement.Restriction]string{
		enforcement.Tokens: guardedBy("RequestAuthentication",
			`jwtRules: [{issuer: example.org, jwksUri: "http://127.0.0.1:1/keys"}]`),
		enforcement.Audit: guardedBy("AuthorizationPolicy", "action: AUDIT, rules: [{}]"),
	} {
		g.permit(t)
		marked := awaitEcho(t, g.mtls, strings.Replace(g.addr, ":8080", ":8081", 1))
		g.set(t, manifest+marker)
		awaitClosed(t, marked, "the marker")
		conn := awaitEcho(t, g.mtls, g.addr)
		const request = "GET / HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer invalid\r\n\r\n"
		io.WriteString(conn, request)
		_, err := io.ReadFull(conn, make([]byte, len(request)))
		g.awaitCell(t, row, "policy status", err != nil)
	}

	// A plain echo answers only plaintext. It stands for a pod with Envoy, an external service and an unknown address.
	g.cluster.RunPod(t, "shop", "envoy", "envoy", "c1")
	g.cluster.patchPod(t, "envoy", `{"metadata": {"labels": {"security.istio.io/tlsMode": "istio"}}}`)
	g.cluster.patchPod(t, "envoy", `{"status": {"podIP": "192.0.2.97", "podIPs": [{"ip": "192.0.2.97"}]}}`, "status")
	g.awaitOutput(t, "status", "(shop/envoy) and 2 pods with ztunnel", true)
	for _, last := range []string{"97", "98", "99"} {
		g.to.ip(t, "address add 192.0.2."+last+"/24 dev eth0")
	}
	go serveEcho(g.to.listen(t, ":9090"))
	for row, last := range map[*enforcement.Restriction]string{
		enforcement.DestinationTLS: "96", enforcement.MTLSToEnvoy: "97", enforcement.ExternalPermissions: "98",
		enforcement.Passthrough: "99",
	} {
		awaitEcho(t, g.mtls, "192.0.2."+last+":9090")
		g.awaitCell(t, row, "mesh status", false)
	}
}

//go:build linux

package linkerd

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/linkerd/linkerd2-proxy-api/go/destination"
	pbnet "github.com/linkerd/linkerd2-proxy-api/go/net"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/test/process"
)

const (
	callerIP    = "192.0.2.10"  // of the application whose connections leave through a proxy
	serviceCIDR = "10.0.0.0/24" // of the test's API server
	cartIP      = "10.0.0.200"
	inboundPort = 4143
	h2cPort     = 8081
	greeterPort = 9000 // its server speaks first
)

var cartPods = []string{"192.0.2.11", "192.0.2.12"}

const cartServers = `
apiVersion: policy.linkerd.io/v1beta3
kind: Server
metadata: {name: http}
spec: {podSelector: {}, port: 8080, proxyProtocol: HTTP/1}
---
apiVersion: policy.linkerd.io/v1beta3
kind: Server
metadata: {name: h2c}
spec: {podSelector: {}, port: 8081, proxyProtocol: HTTP/2}
---
apiVersion: policy.linkerd.io/v1beta3
kind: Server
metadata: {name: greeter}
spec: {podSelector: {}, port: 9000, proxyProtocol: opaque}
---
apiVersion: v1
kind: Service
metadata: {name: cart}
spec:
  clusterIP: ` + cartIP + `
  ports:
  - {name: detected, port: 80, targetPort: 8080}
  - {name: declared, port: 81, targetPort: 8080, appProtocol: http}
  - {name: after-restart, port: 82, targetPort: 8080}
  - {name: h2c, port: 8081, appProtocol: kubernetes.io/h2c}
  - {name: annotated, port: 9000}
  - {name: opaque, port: 9001, targetPort: 9000, appProtocol: linkerd.io/opaque}
`

// Each of these ports of cart needs its own watch. Together they exceed the main listener's per-connection limit.
const firstExtraPort, extraPorts = 1000, 300

// cartObjects adds the extra ports to cartServers, because a proxy refuses a port that the Service does not declare.
func cartObjects() string {
	objects := cartServers
	for port := firstExtraPort; port < firstExtraPort+extraPorts; port++ {
		objects += fmt.Sprintf("  - {name: extra-%d, port: %[1]d, targetPort: 8080}\n", port)
	}
	return objects
}

func (m *mesh) permit(account string) {
	m.apply(fmt.Sprintf(`
apiVersion: policy.linkerd.io/v1alpha1
kind: AuthorizationPolicy
metadata: {name: callers}
spec:
  targetRef: {kind: Namespace, name: %s}
  requiredAuthenticationRefs: [{kind: ServiceAccount, name: %s}]`, m.app, account))
}

// destinations stands in for Linkerd's destination service, for the Service cart. Like the real one, it names the
// endpoints and their identities only for a Service's full name or a pod's address, and sends no routes without a
// ServiceProfile.
type destinations struct {
	destination.UnimplementedDestinationServer
	host, identity string
}

func (d destinations) GetProfile(q *destination.GetDestination, s destination.Destination_GetProfileServer) error {
	profile := &destination.DestinationProfile{
		FullyQualifiedName: d.host, OpaqueProtocol: q.Path == fmt.Sprint(cartIP, ":", greeterPort),
	}
	if a := netip.MustParseAddrPort(q.Path); a.Addr().String() != cartIP {
		profile = &destination.DestinationProfile{
			Endpoint: d.endpoint(a.Addr().String(), int(a.Port())), OpaqueProtocol: a.Port() == greeterPort,
		}
	}
	s.Send(profile)
	<-s.Context().Done()
	return nil
}

func (d destinations) Get(q *destination.GetDestination, s destination.Destination_GetServer) error {
	text, ok := strings.CutPrefix(q.Path, d.host+":")
	if !ok {
		return status.Errorf(codes.InvalidArgument, "invalid authority %s", q.Path)
	}
	set := &destination.WeightedAddrSet{}
	for _, pod := range cartPods {
		set.Addrs = append(set.Addrs, d.endpoint(pod, must(strconv.Atoi(text))))
	}
	s.Send(&destination.Update{Update: &destination.Update_Add{Add: set}})
	<-s.Context().Done()
	return nil
}

// endpoint returns the port of a pod that is behind a port of the Service.
func (d destinations) endpoint(pod string, port int) *destination.WeightedAddr {
	hint := &destination.ProtocolHint{
		OpaqueTransport: &destination.ProtocolHint_OpaqueTransport{InboundPort: inboundPort},
	}
	if port >= greeterPort {
		port = greeterPort
		hint.Protocol = &destination.ProtocolHint_Opaque_{Opaque: &destination.ProtocolHint_Opaque{}}
	} else if port != h2cPort {
		port = 8080
	}
	ip := &pbnet.IPAddress_Ipv4{Ipv4: binary.BigEndian.Uint32(netip.MustParseAddr(pod).AsSlice())}
	return &destination.WeightedAddr{
		Addr: &pbnet.TcpAddress{Ip: &pbnet.IPAddress{Ip: ip}, Port: uint32(port)}, Weight: 1, ProtocolHint: hint,
		TlsIdentity: &destination.TlsIdentity{Strategy: &destination.TlsIdentity_DnsLikeIdentity_{
			DnsLikeIdentity: &destination.TlsIdentity_DnsLikeIdentity{Name: d.identity},
		}},
	}
}

// protocolsOf returns the HTTP version that a port speaks.
func protocolsOf(port int) *http.Protocols {
	p := new(http.Protocols)
	p.SetHTTP1(port != h2cPort)
	p.SetUnencryptedHTTP2(port == h2cPort)
	return p
}

// startCart starts a pod of the Service. It answers with its address and, over HTTP, its client's identity.
func (m *mesh) startCart(w *workload, ip string) *realProxy {
	process.NewCommand(m.T, "ip", "address", "add", ip+"/32", "dev", "lo").Must()
	p := m.startProxy(w, "LINKERD2_PROXY_INBOUND_PORTS=8080,8081,9000",
		fmt.Sprint("LINKERD2_PROXY_INBOUND_LISTEN_ADDR=", ip, ":", inboundPort),
		"LINKERD2_PROXY_INBOUND_DEFAULT_POLICY=deny")
	for _, port := range []int{8080, h2cPort} {
		web := &http.Server{Protocols: protocolsOf(port)}
		web.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			io.WriteString(w, ip+" "+r.Header.Get("l5d-client-id"))
		})
		go web.Serve(must(net.Listen("tcp", fmt.Sprint(ip, ":", port))))
		m.Cleanup(func() { web.Close() })
	}
	greeter := must(net.Listen("tcp", fmt.Sprint(ip, ":", greeterPort)))
	m.Cleanup(func() { greeter.Close() })
	go func() {
		for c, err := greeter.Accept(); err == nil; c, err = greeter.Accept() {
			io.WriteString(c, ip)
			c.Close()
		}
	}()
	return p
}

// startCaller starts the proxy of a pod, and redirects its connections to some networks as linkerd-init would.
func (m *mesh) startCaller(w *workload, ip, networks string) *realProxy {
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	server := grpc.NewServer()
	destination.RegisterDestinationServer(server,
		destinations{host: "cart." + m.app + ".svc.cluster.local", identity: m.name(m.app, "cart")})
	go server.Serve(l)
	m.Cleanup(server.Stop)
	port := fmt.Sprint(must(process.FreePort()))
	p := m.startProxy(w, "LINKERD2_PROXY_OUTBOUND_LISTEN_ADDR=127.0.0.1:"+port,
		"LINKERD2_PROXY_DESTINATION_SVC_ADDR="+l.Addr().String(),
		"LINKERD2_PROXY_DESTINATION_PROFILE_NETWORKS="+serviceCIDR+",192.0.2.0/24",
		"LINKERD2_PROXY_DESTINATION_PROFILE_INITIAL_TIMEOUT=1m", "LINKERD2_PROXY_OUTBOUND_CONNECT_TIMEOUT=1m",
		"LINKERD2_PROXY_OUTBOUND_DISCOVERY_IDLE_TIMEOUT=1h")
	process.NewCommand(m.T, "ip", "address", "add", ip+"/32", "dev", "lo").Must()
	process.NewCommand(m.T, "chroot", process.Tool(m, "node"), "iptables", "-w", "-t", "nat", "-A", "OUTPUT",
		"-p", "tcp",
		"-s", ip, "-d", networks, "-j", "REDIRECT", "--to-ports", port).Must()
	return p
}

// startCartAndWeb starts the pods of the Service, and the pod that calls them.
func (m *mesh) startCartAndWeb(roots string) {
	for i, ip := range cartPods {
		m.startCart(m.inject(fmt.Sprint("cart-", i), "cart", roots), ip)
	}
	process.NewCommand(m.T, "ip", "route", "add", serviceCIDR, "dev", "lo").Must()
	m.startCaller(m.inject("web", "web", roots), callerIP, serviceCIDR+","+cartPods[0])
}

func callCart(port int) (string, error) { return call(callerIP, cartIP, port) }

// call returns what a port answers to a pod, or the HTTP status of a failure.
func call(from, ip string, port int) (string, error) {
	dialer := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}
	address := fmt.Sprint(ip, ":", port)
	const timeout = 8 * time.Second // less than a proxy waits for a client's first bytes
	if port >= greeterPort {
		c, err := dialer.Dial("tcp", address)
		if err != nil {
			return "", err
		}
		defer c.Close()
		c.SetDeadline(time.Now().Add(timeout))
		answer, err := io.ReadAll(c)
		return string(answer), err
	}
	transport := &http.Transport{DialContext: dialer.DialContext, DisableKeepAlives: true, Protocols: protocolsOf(port)}
	r, err := (&http.Client{Transport: transport, Timeout: timeout}).Get("http://" + address)
	if err != nil {
		return "", err
	}
	defer r.Body.Close()
	if r.StatusCode != http.StatusOK {
		return strconv.Itoa(r.StatusCode), nil
	}
	answer, err := io.ReadAll(r.Body)
	return string(answer), err
}

// awaitCart calls a port of the Service until each of the given answers has come.
func (m *mesh) awaitCart(port int, answers ...string) {
	m.Helper()
	seen := map[string]bool{}
	process.Eventually(m, timeout, fmt.Sprintf("port %d answers %q", port, answers), func() error {
		answer, err := callCart(port)
		seen[answer] = seen[answer] || err == nil
		for _, want := range answers {
			if !seen[want] {
				return errors.Join(err, fmt.Errorf("the answers were %v", seen))
			}
		}
		return nil
	})
}

// callServices follows docs/move-in/linkerd.md, and sends traffic through a real proxy to a Service whose two pods
// have proxies too.
func (m *mesh) callServices() {
	server := m.addReplica("never", "publishing: {linkerd: true}\npolicy: {clusters: [{name: Kubernetes}]}")
	m.apply(cartObjects())
	m.permit("web")
	roots := m.publishedRoots(1)
	m.awaitService(m.inject("probe", "probe", roots), cartIP, "cart") // a proxy would cache a "not a Service" answer
	m.startCartAndWeb(roots)
	issued := time.Now()
	identified := []string{cartPods[0] + " " + m.name(m.app, "web"), cartPods[1] + " " + m.name(m.app, "web")}
	m.awaitCart(80, identified...)
	m.awaitCart(81, identified...)
	m.awaitCart(h2cPort, identified...)
	m.awaitCart(greeterPort, cartPods...)
	m.awaitCart(greeterPort+1, cartPods...)
	if answer, err := call(callerIP, cartPods[0], 8080); answer != identified[0] {
		m.Errorf("a pod's own address answers %q and %v", answer, err)
	}

	if answer, _ := callCart(83); strings.HasPrefix(answer, "192.") {
		m.Errorf("a port that the Service does not declare answers %q", answer)
	}

	// After the restart, every watch is new and presents a revoked certificate.
	time.Sleep(time.Until(issued.Add(2 * time.Second)))
	m.admin("revoke", "--issued-before", "1s").Must()
	server.Kill()
	m.start(server)
	m.permit("nobody")
	m.awaitCart(80, "403")
	m.permit("web")
	m.awaitCart(82, identified...)

	for port := firstExtraPort; port < firstExtraPort+extraPorts; port++ {
		process.Eventually(m, timeout, fmt.Sprint("port ", port, " answers"), func() error {
			if answer, err := callCart(port); !strings.HasSuffix(answer, m.name(m.app, "web")) {
				return fmt.Errorf("got %q and %v", answer, err)
			}
			return nil
		})
	}

	cart := "spiffe://cluster.local/ns/" + m.app + "/sa/cart"
	m.admin("revoke", cart).Must()
	process.Eventually(m, timeout, "the revoked pods are closed", func() error {
		for i := range 20 {
			if answer, _ := callCart([]int{80, greeterPort}[i%2]); strings.HasPrefix(answer, "192.") {
				return errors.New(answer + " answers")
			}
		}
		return nil
	})
	m.admin("restore", cart).Must()
	m.awaitCart(80, identified...)
}

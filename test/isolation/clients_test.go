package isolation

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	cdsv3 "github.com/envoyproxy/go-control-plane/envoy/service/cluster/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	extensionv3 "github.com/envoyproxy/go-control-plane/envoy/service/extension/v3"
	"github.com/linkerd/linkerd2-proxy-api/go/identity"
	"github.com/linkerd/linkerd2-proxy-api/go/inbound"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/istiosecurity"
	"github.com/chancery-project/chancery/api/istioworkload"
	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/mesh/wds"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

type request = discoveryv3.DeltaDiscoveryRequest

const deltaADS = discoveryv3.AggregatedDiscoveryService_DeltaAggregatedResources_FullMethodName

// followDelta follows a delta xDS stream, and subscribes to the endpoints of each cluster.
func followDelta(
	ctx context.Context, o *observer, target string, creds credentials.TransportCredentials, method string,
	requests ...*request,
) error {
	conn := must(grpc.NewClient(target, grpc.WithTransportCredentials(creds)))
	defer conn.Close()
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, method,
		grpc.MaxCallRecvMsgSize(64<<20))
	if err != nil {
		return err
	}
	for {
		for _, r := range requests {
			if stream.SendMsg(r) != nil {
				break // RecvMsg returns the reason
			}
		}
		var resp discoveryv3.DeltaDiscoveryResponse
		if err := stream.RecvMsg(&resp); err != nil {
			return err
		}
		requests = []*request{{TypeUrl: resp.TypeUrl, ResponseNonce: resp.Nonce}}
		_, prefix, _ := strings.CutLast(resp.TypeUrl, ".")
		for _, name := range resp.RemovedResources {
			o.put(prefix+" "+name, nil)
		}
		var endpoints []string
		for _, r := range resp.Resources {
			m := must(r.Resource.UnmarshalNew())
			o.put(prefix+" "+r.Name, m)
			if c, ok := m.(*clusterv3.Cluster); ok && c.GetEdsClusterConfig() != nil {
				endpoints = append(endpoints, c.GetEdsClusterConfig().GetServiceName())
			}
		}
		if endpoints != nil {
			requests = append(requests, &request{TypeUrl: ads.EndpointType, ResourceNamesSubscribe: endpoints})
		}
	}
}

// victimPorts are the ports of the victims' destinations, and the heartbeat's.
var victimPorts = []string{
	"shop/web:80", "bank/ledger:80", "bank/db:5432", "bank/waypoint:15008", "kuma.service/rates:80",
	"heartbeat/pulse:80",
}

// tenantPorts names the destinations that tenants write, and the heartbeat's. A proxy gets all ports of each.
func tenantPorts() []string {
	all := []string{"heartbeat/pulse:80"}
	for _, namespace := range tenants {
		for _, name := range append(load("tenant.yaml")[0]["name"].([]any), "flood-true-0", "flood-false-0") {
			all = append(all, fmt.Sprint(namespace, "/", name, ":80"))
		}
	}
	return all
}

// listenersTo returns a value of the flag --outbound for each port.
func listenersTo(ports []string) (all []string) {
	for i, port := range ports {
		all = append(all, fmt.Sprint(7000+i, "=", port))
	}
	return all
}

// followExplicit is the Envoy of the pod web, with a listener for each of some ports.
func followExplicit(socket string, ports ...string) func(context.Context, *observer) error {
	proxy := &ads.Proxy{IPs: []netip.Addr{netip.MustParseAddr("10.1.0.1")}}
	for _, listener := range listenersTo(ports) {
		proxy.Outbound = append(proxy.Outbound, must(ads.ParseOutbound(listener)))
	}
	node := must(proxy.Node())
	return func(ctx context.Context, o *observer) error {
		return followDelta(ctx, o, "unix:"+socket, insecure.NewCredentials(), deltaADS,
			&request{Node: node, TypeUrl: ads.ClusterType}, &request{TypeUrl: ads.ListenerType})
	}
}

// dialed are addresses of the victims' services and pods. No service lists port 9100.
var dialed = []string{
	"10.0.0.10:80", "10.0.0.11:80", "10.0.0.12:15008", "10.1.0.2:5432", "10.1.0.2:8080", "10.1.0.2:9100",
	"10.1.0.3:15008", "198.51.100.1:443", "198.51.100.2:80", "198.51.100.3:443",
}

// followOnDemand is the Envoy of a pod that has dialed those addresses, and any further ones.
func followOnDemand(socket, podIP string, further ...string) func(context.Context, *observer) error {
	proxy := &ads.Proxy{IPs: []netip.Addr{netip.MustParseAddr(podIP)}, HasInternalListeners: true}
	node := must(proxy.Node())
	return func(ctx context.Context, o *observer) error {
		g, ctx := errgroup.WithContext(ctx)
		g.Go(func() error {
			return followDelta(ctx, o, "unix:"+socket, insecure.NewCredentials(),
				cdsv3.ClusterDiscoveryService_DeltaClusters_FullMethodName,
				&request{Node: node, TypeUrl: ads.ClusterType, ResourceNamesSubscribe: slices.Concat(dialed, further)})
		})
		g.Go(func() error {
			return followDelta(ctx, o, "unix:"+socket, insecure.NewCredentials(), deltaADS,
				&request{Node: node, TypeUrl: ads.ClusterType}, &request{TypeUrl: ads.ListenerType})
		})
		return g.Wait()
	}
}

func followECDS(socket string) func(context.Context, *observer) error {
	return func(ctx context.Context, o *observer) error {
		return followDelta(ctx, o, "unix:"+socket, insecure.NewCredentials(),
			extensionv3.ExtensionConfigDiscoveryService_DeltaExtensionConfigs_FullMethodName, &request{
				Node: &corev3.Node{Id: "test"}, TypeUrl: "type.googleapis.com/envoy.config.core.v3.TypedExtensionConfig",
				ResourceNamesSubscribe: filters,
			})
	}
}

var filters = []string{
	"chancery.http.jwt@8080", "chancery.http.deny@8080", "chancery.http.allow@8080", "chancery.tcp.deny@5432",
	"chancery.tcp.allow@5432",
}

func (m *mesh) followWDS(cluster, token string) func(context.Context, *observer) error {
	return func(ctx context.Context, o *observer) error {
		ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token, "clusterid", cluster)
		return followDelta(ctx, o, m.listen, credentials.NewTLS(&tls.Config{RootCAs: m.roots}), deltaADS,
			&request{Node: &corev3.Node{Id: "ztunnel~test"}, TypeUrl: wds.AddressType},
			&request{TypeUrl: wds.AuthorizationType})
	}
}

// followLinkerd gets a certificate as the proxy of a pod does, and watches port 8080. The pod is named as its account.
func (m *mesh) followLinkerd(namespace, pod string) func(context.Context, *observer) error {
	const domain = ".serviceaccount.identity.linkerd.cluster.local"
	name := pod + "." + namespace + domain
	token := m.token(namespace, pod, "identity.l5d.io")
	key := pkitest.NewKey()
	csr := must(x509.CreateCertificateRequest(rand.Reader,
		&x509.CertificateRequest{Subject: pkix.Name{CommonName: name}, DNSNames: []string{name}}, key))
	dial := func(own ...tls.Certificate) *grpc.ClientConn {
		dialer := &tls.Dialer{Config: &tls.Config{
			RootCAs: m.roots, ServerName: "linkerd-identity.linkerd" + domain, Certificates: own,
		}}
		return must(grpc.NewClient(m.linkerd, grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
				return dialer.DialContext(ctx, "tcp", addr)
			})))
	}
	return func(ctx context.Context, o *observer) error {
		anonymous := dial()
		defer anonymous.Close()
		r, err := identity.NewIdentityClient(anonymous).Certify(ctx,
			&identity.CertifyRequest{Identity: name, Token: []byte(token), CertificateSigningRequest: csr})
		if err != nil {
			return err
		}
		conn := dial(tls.Certificate{
			Certificate: slices.Insert(r.IntermediateCertificates, 0, r.LeafCertificate), PrivateKey: key,
		})
		defer conn.Close()
		stream, err := inbound.NewInboundServerPoliciesClient(conn).WatchPort(ctx,
			&inbound.PortSpec{Workload: namespace + ":" + pod, Port: 8080})
		for err == nil {
			var server *inbound.Server
			if server, err = stream.Recv(); err == nil {
				o.put(namespace+"/"+pod, server)
			}
		}
		return err
	}
}

// victimAddresses are the pod and cluster addresses of victims.yaml.
var victimAddresses = []string{"10.0.0.10", "10.0.0.11", "10.0.0.12", "10.1.0.1", "10.1.0.2", "10.1.0.3"}

var forTenantsService = regexp.MustCompile(`^http\|[az]-tenant/[\w-]+:\d+$`)

// intrudesADS reports a tenant's resource that captures the victims' traffic, or that Envoy could block on or reject.
func intrudesADS(m proto.Message) error {
	// Only a proxy's explicit listener for a tenant's Service leads to the internal one that is named after that Service.
	if l, ok := m.(*listenerv3.Listener); ok && !forTenantsService.MatchString(l.Name) {
		address := l.GetAddress().GetSocketAddress().GetAddress()
		if l.GetInternalListener() != nil || slices.Contains(victimAddresses, address) ||
			netip.MustParseAddr(address).IsUnspecified() {
			return errors.New("captures traffic to another namespace")
		}
	}
	if mentions(m, "203.0.113.66") && mentions(m, "-tenant/istio.entry/") {
		return errors.New("comes from another namespace's ServiceEntry")
	}
	if mentions(m, "/dev/") || mentions(m, "/tenant/") {
		return errors.New("makes another namespace's proxy read a file")
	}
	if err := m.(interface{ Validate() error }).Validate(); err != nil {
		return fmt.Errorf("is invalid: %.300s", err)
	}
	return nil
}

// intrudesWDS reports a tenant's resource that ztunnel would apply to the victims' traffic.
func intrudesWDS(m proto.Message) error {
	own := func(namespace string) bool { return slices.Contains(tenants, namespace) || namespace == "heartbeat" }
	if a, ok := m.(*istiosecurity.Authorization); ok {
		if a.Scope == istiosecurity.Scope_GLOBAL || (a.Scope == istiosecurity.Scope_NAMESPACE && !own(a.Namespace)) {
			return errors.New("applies to another namespace")
		}
		return nil
	}
	w := m.(*istioworkload.Address).GetWorkload()
	s := m.(*istioworkload.Address).GetService()
	if !own(w.GetNamespace() + s.GetNamespace()) {
		return errors.New("is in another namespace")
	}
	addresses := w.GetAddresses()
	hosts := []string{w.GetHostname(), s.GetHostname()}
	if w.GetNetworkMode() == istioworkload.NetworkMode_HOST_NETWORK {
		addresses = nil // ztunnel reaches it only through its services
	}
	for _, a := range s.GetAddresses() {
		addresses = append(addresses, a.Address)
	}
	for service := range w.GetServices() {
		hosts = append(hosts, service)
	}
	for _, a := range addresses {
		if ip, _ := netip.AddrFromSlice(a); slices.Contains(victimAddresses, ip.String()) {
			return fmt.Errorf("takes the address %s", ip)
		}
	}
	for _, host := range hosts {
		if host = strings.ToLower(host); strings.Contains(host, ".bank.svc") || strings.Contains(host, ".shop.svc") {
			return fmt.Errorf("takes the name %s", host)
		}
	}
	return nil
}

package linkerd

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/linkerd/linkerd2-proxy-api/go/inbound"
	pbnet "github.com/linkerd/linkerd2-proxy-api/go/net"
	"github.com/linkerd/linkerd2-proxy-api/go/outbound"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
)

// dialPolicies connects to the first replica as a workload's proxy does, with a new certificate.
func (m *mesh) dialPolicies(w *workload) *grpc.ClientConn {
	server := m.replicas[0].linkerd
	conn := must(grpc.NewClient(server, grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{
		RootCAs: w.pool(), ServerName: m.name(m.control, "linkerd-destination"),
		Certificates: []tls.Certificate{*must(m.certify(m.Context(), w, server))},
	}))))
	m.Cleanup(func() { conn.Close() })
	return conn
}

// watchAddress returns the first outbound policy for port 80 of an IPv4 address. The watch stays open.
func watchAddress(ctx context.Context, conn *grpc.ClientConn, ip string) (*outbound.OutboundPolicy, error) {
	v4 := &pbnet.IPAddress_Ipv4{Ipv4: binary.BigEndian.Uint32(netip.MustParseAddr(ip).AsSlice())}
	stream, err := outbound.NewOutboundPoliciesClient(conn).Watch(ctx, &outbound.TrafficSpec{
		Target: &outbound.TrafficSpec_Addr{Addr: &pbnet.TcpAddress{Ip: &pbnet.IPAddress{Ip: v4}, Port: 80}},
	})
	if err != nil {
		return nil, err
	}
	return stream.Recv()
}

// awaitService waits until an address is known as a Service's, and returns the connection that asked.
func (m *mesh) awaitService(w *workload, ip, name string) *grpc.ClientConn {
	m.Helper()
	conn := m.dialPolicies(w)
	process.Eventually(m, timeout, ip+" is the Service "+name, func() error {
		policy, err := watchAddress(m.Context(), conn, ip)
		if got := policy.GetMetadata().GetResource(); got.GetName() != name || got.GetNamespace() != m.app {
			return fmt.Errorf("got %v and %v", got, err)
		}
		return nil
	})
	return conn
}

func TestPoliciesOutlastARevocationByTime(t *testing.T) {
	if !process.Full() {
		t.Skip("needs CHANCERY_FULL=1")
	}
	bin := chancery(t)
	m := newMesh(t, apiserver.Start(t, ""), bin, "linkerd", "127.0.0.1")
	m.addReplica("never", "publishing: {linkerd: true}\npolicy: {clusters: [{name: Kubernetes}]}")
	cart := must(m.Client.CoreV1().Services(m.app).Create(t.Context(), &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: "cart"},
		Spec:       corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 80, AppProtocol: new("http")}}},
	}, metav1.CreateOptions{})).Spec.ClusterIP
	conn := m.awaitService(m.inject("web", "web", m.publishedRoots(1)), cart, "cart")
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	if _, err := watchAddress(ctx, conn, "10.1.0.1"); status.Code(err) != codes.NotFound {
		t.Errorf("an address of no Service: %v", err)
	}

	time.Sleep(2 * time.Second) // so that the certificate is old enough
	m.admin("revoke", "--issued-before", "1s").Must()
	for i := range 300 { // more than a connection to the main listener may have
		if policy, err := watchAddress(ctx, conn, cart); policy.GetProtocol().GetHttp1() == nil {
			t.Fatalf("outbound watch %d: got %v and %v", i, policy, err)
		}
	}
	port := must(inbound.NewInboundServerPoliciesClient(conn).WatchPort(ctx,
		&inbound.PortSpec{Workload: m.app + ":web", Port: 8080}))
	if policy, err := port.Recv(); len(policy.GetAuthorizations()) == 0 {
		t.Fatalf("after a revocation by time: got %v and %v", policy, err)
	}

	m.admin("revoke", "spiffe://cluster.local/ns/"+m.app+"/sa/web").Must()
	if policy, err := port.Recv(); err != nil || len(policy.GetAuthorizations()) > 0 {
		t.Errorf("the port of a revoked identity is not closed: got %v and %v", policy, err)
	}
	if _, err := watchAddress(ctx, conn, cart); status.Code(err) != codes.PermissionDenied {
		t.Errorf("outbound watch of a revoked identity: %v", err)
	}
}

package e2e

import (
	"crypto/tls"
	"crypto/x509/pkix"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/test/internal/namespace"
)

// This file gives a real ztunnel what it needs besides a CA: network namespaces, a CNI node agent, and workloads.

// netns is a network namespace that lasts as long as the test.
type netns struct{ namespace.Network }

func newNetns(t *testing.T) netns { return netns{namespace.NewNetwork(t)} }

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (n netns) path() string                                  { return n.Path() }
func (n netns) do(f func() error) error                       { return n.Do(f) }
func (n netns) ip(t *testing.T, args string)                  { n.IP(t, args) }
func (n netns) listen(t *testing.T, addr string) net.Listener { return n.Listen(t, addr) }

// Dial implements proxy.Dialer.
func (n netns) Dial(network, addr string) (c net.Conn, err error) {
	err = n.do(func() error { c, err = net.Dial(network, addr); return err })
	return c, err
}

// forward connects each client of l to an address outside the namespace.
func forward(l net.Listener, to string) {
	for {
		in, err := l.Accept()
		if err != nil {
			return
		}
		go func() {
			defer in.Close()
			if out, err := net.Dial("tcp", to); err == nil {
				go func() { io.Copy(out, in); out.Close() }()
				io.Copy(in, out)
			}
		}()
	}
}

// protoField encodes a length-delimited protobuf field.
func protoField(n protowire.Number, parts ...string) string {
	return string(protowire.AppendString(protowire.AppendTag(nil, n, protowire.BytesType), strings.Join(parts, "")))
}

// ambientPod is a pod with a network namespace.
type ambientPod struct {
	Pod
	netns
	addr netip.Addr
}

// workloads stands in for istiod: it serves the pods over delta ADS, in a trust domain that can be switched.
type workloads struct {
	discovery.UnimplementedAggregatedDiscoveryServiceServer
	pods []ambientPod

	mu     sync.Mutex
	domain string
	stream discovery.AggregatedDiscoveryService_DeltaAggregatedResourcesServer
}

const addressType = "type.googleapis.com/istio.workload.Address"

func (w *workloads) DeltaAggregatedResources(s discovery.AggregatedDiscoveryService_DeltaAggregatedResourcesServer) error {
	for {
		request, err := s.Recv()
		if err != nil {
			return err
		}
		if request.GetResponseNonce() == "" {
			w.mu.Lock()
			w.stream = s
			err = w.send(request.GetTypeUrl())
			w.mu.Unlock()
		}
		if err != nil {
			return err
		}
	}
}

func (w *workloads) send(typeURL string) error {
	response := &discovery.DeltaDiscoveryResponse{TypeUrl: typeURL, Nonce: w.domain}
	const hbone = "\x28\x01" // field 5, tunnel_protocol
	for _, p := range w.pods {
		address := protoField(1, protoField(20, p.UID), protoField(1, p.Pod.Name), protoField(2, p.Namespace),
			protoField(3, string(p.addr.AsSlice())), hbone, protoField(6, w.domain), protoField(7, p.ServiceAccount), protoField(9, p.Node))
		if typeURL == addressType {
			response.Resources = append(response.Resources,
				&discovery.Resource{Name: p.UID, Resource: &anypb.Any{TypeUrl: typeURL, Value: []byte(address)}})
		}
	}
	return w.stream.Send(response)
}

func (w *workloads) switchTo(t *testing.T, domain string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.domain = domain
	check(t, w.send(addressType))
}

// serve returns the file of the root that verifies the control plane.
func (w *workloads) serve(t *testing.T, l net.Listener) string {
	root, err := newTestCA("control plane")
	check(t, err)
	files, err := root.issue(t.TempDir(), "xds", pkix.Name{CommonName: "xds"}, "127.0.0.1")
	check(t, err)
	cert, err := tls.LoadX509KeyPair(files.Cert, files.Key)
	check(t, err)
	server := grpc.NewServer(grpc.Creds(credentials.NewServerTLSFromCert(&cert)))
	discovery.RegisterAggregatedDiscoveryServiceServer(server, w)
	go server.Serve(l)
	t.Cleanup(server.Stop)
	return files.Root
}

// handOver plays Istio's CNI node agent: it passes each pod's network namespace to the ztunnel that connects.
func handOver(t *testing.T, l *net.UnixListener, pods []ambientPod) {
	check(t, l.SetDeadline(time.Now().Add(waitTimeout)))
	c, err := l.AcceptUnix()
	check(t, err)
	t.Cleanup(func() { c.Close() })
	buffer := make([]byte, 4096)
	exchange := func(request string, rights []byte) {
		_, _, err := c.WriteMsgUnix([]byte(request), rights, nil)
		n, readErr := c.Read(buffer)
		if check(t, errors.Join(err, readErr)); string(buffer[:n]) != protoField(1) {
			t.Fatalf("ztunnel answers %q", buffer[:n])
		}
	}
	_, err = c.Read(buffer) // its hello
	check(t, err)
	for _, p := range pods {
		info := protoField(2, protoField(1, p.Pod.Name), protoField(2, p.Namespace), protoField(3, p.ServiceAccount))
		exchange(protoField(1, protoField(1, p.UID), info), unix.UnixRights(int(p.Fd())))
	}
	exchange(protoField(3), nil) // the list is complete
}

// ambient is a node with a real ztunnel and two pods, of which the second runs an echo server.
type ambient struct {
	*Server
	*workloads
	ztunnel   *Process
	rootsCopy string // ztunnel's CA_ROOT_CA, unless it follows the server's file
	crls      string // its CRL_PATH
}

func needZtunnel(t *testing.T) {
	if os.Getenv("ZTUNNEL_BIN") == "" {
		t.Skip("needs the path of a ztunnel binary in ZTUNNEL_BIN")
	}
	testenv.NeedPrivileges(t)
}

// startZtunnel runs a ztunnel for the pods of a node, in whose network namespace the server is localhost:8443.
func startZtunnel(t *testing.T, s *Server, node netns, token string, pods []ambientPod, env ...string) *Process {
	dir := SocketDir(t)
	go forward(node.listen(t, "127.0.0.1:8443"), s.Listen)
	WriteToken(t, filepath.Join(dir, "token"), token)
	cni, err := net.ListenUnix("unixpacket", &net.UnixAddr{Name: filepath.Join(dir, "cni.sock")})
	check(t, err)
	t.Cleanup(func() { cni.Close() })
	ztunnel := StartProcess(t, ProcessConfig{
		Name: "ztunnel", Path: "/usr/bin/nsenter", Args: []string{"--net=" + node.path(), os.Getenv("ZTUNNEL_BIN")},
		Dir: dir, Env: append([]string{
			"CA_ADDRESS=https://localhost:8443", "AUTH_TOKEN=" + filepath.Join(dir, "token"),
			"INPOD_UDS=" + cni.Addr().String(), "NODE_NAME=" + pods[0].Node, "UNSTABLE_ENABLE_SOCKS5=true",
			"ENABLE_ORIG_SRC=false", "IPV6_ENABLED=false", "ISTIO_META_DNS_CAPTURE=false",
			"RUST_LOG=info,access=warn,ztunnel::tls::crl=debug",
			"POOL_UNUSED_RELEASE_TIMEOUT=10ms", // so that requests make handshakes
		}, env...),
	})
	handOver(t, cni, pods)
	return ztunnel
}

func startAmbient(t *testing.T, profile map[string]string, copyRoots bool) *ambient {
	needZtunnel(t)
	t.Parallel()
	s, token, pods := startNodeAgentServer(t, profile, "client", "server")
	a := &ambient{Server: s, workloads: &workloads{domain: trustDomain}, crls: filepath.Join(t.TempDir(), "crl.pem")}
	for i, p := range pods {
		a.pods = append(a.pods, ambientPod{p, newNetns(t), netip.AddrFrom4([4]byte{192, 0, 2, byte(i + 1)})})
	}
	a.pods[0].ip(t, "link add eth0 type veth peer name eth0 netns "+a.pods[1].path())
	for _, p := range a.pods {
		p.ip(t, "address add "+p.addr.String()+"/24 dev eth0")
		p.ip(t, "link set eth0 up")
	}
	go func(l net.Listener) {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			go func() { io.Copy(c, c); c.Close() }()
		}
	}(a.pods[1].listen(t, ":8080"))

	node := newNetns(t)
	roots := s.Roots
	if copyRoots {
		roots = filepath.Join(t.TempDir(), "roots.pem")
		copyFile(t, s.Roots, roots)
		a.rootsCopy = roots
	}
	writeFile(t, a.crls, "", 0o600)
	a.ztunnel = startZtunnel(t, s, node, token, a.pods, "CA_ROOT_CA="+roots, "CRL_PATH="+a.crls,
		"XDS_ADDRESS=https://127.0.0.1:15012", "XDS_ROOT_CA="+a.serve(t, node.listen(t, "127.0.0.1:15012")))
	a.ztunnel.WaitFor(t, waitTimeout, "carries a request", a.request)
	return a
}

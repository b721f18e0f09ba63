package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"sync/atomic"
	"syscall"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	cdsv3 "github.com/envoyproxy/go-control-plane/envoy/service/cluster/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	extensionv3 "github.com/envoyproxy/go-control-plane/envoy/service/extension/v3"
	secretv3 "github.com/envoyproxy/go-control-plane/envoy/service/secret/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/policy/envoy"
)

// This file measures a real node agent with simulated proxies, on the last node.

const (
	agentSocket, agentMetrics = "agent/socket/agent.sock", "127.0.0.1:9444"
	// connectCommand is the argument of the process that stands for a proxy.
	connectCommand = "connect"
)

var proxiesUp, endpointUpdates atomic.Int64

// relay carries the agent's connections to the server.
type relay struct {
	net.Listener
	down, up atomic.Int64 // bytes
	cut      atomic.Pointer[context.CancelFunc]
}

type countingWriter struct {
	io.Writer
	bytes *atomic.Int64
}

func (w countingWriter) Write(b []byte) (int, error) {
	w.bytes.Add(int64(len(b)))
	return w.Writer.Write(b)
}

// serve relays connections. Calling cut closes those that are open.
func (r *relay) serve() {
	ctx, cancel := context.WithCancel(context.Background())
	for r.cut.Store(&cancel); ; {
		agent := must(r.Accept())
		server := must(net.Dial("tcp", serverAddress))
		if ctx.Err() != nil {
			next, cancel := context.WithCancel(context.Background())
			ctx = next
			r.cut.Store(&cancel)
		}
		context.AfterFunc(ctx, func() { agent.Close(); server.Close() })
		go io.Copy(countingWriter{agent, &r.down}, server)
		go io.Copy(countingWriter{server, &r.up}, agent)
	}
}

// measureNode starts the agent and all its proxies at once, replaces pods and interrupts its connection.
func measureNode(figure func(format string, args ...any)) {
	r := &relay{Listener: must(net.Listen("tcp", "127.0.0.1:0"))}
	go r.serve()
	check(os.MkdirAll("agent/socket", 0o700))
	write("agent/token", "%s", podAt(apps+nodes).token())
	config := write("agent/agent.yaml", `{servers: [%q], serverRoots: ../server/roots.pem, trustDomain: cluster.local,
  cluster: Kubernetes, tokenFile: token, socket: socket/agent.sock, metrics: %q, node: {stateDir: state},
  cache: {keyFile: cache.key}}`, r.Addr().String(), agentMetrics)
	var highest int64
	measure := func(name string, n int, run func()) (down, up int64) {
		down = r.down.Load()
		up = r.up.Load()
		_, peak := phase(name, n, run)
		highest = max(highest, peak["agent"])
		return (r.down.Load() - down) / int64(n), (r.up.Load() - up) / int64(n)
	}
	down, _ := measure("proxies", 1, func() {
		start("agent", agentMetrics, exec.Command(program, "agent", "-c", config))
		await("the agent", func() bool { return get(agentMetrics+"/readyz") != "" })
		for slot := range *proxies {
			go simulateProxy(podAt(slot), connectAs(podAt(slot)))
		}
		await("the proxies", func() bool { return proxiesUp.Load() == int64(*proxies) })
	})
	figure("proxies=%d dials=%d start_bytes=%d", *proxies, *dials, down)

	used := map[int]bool{}
	for slot := range *proxies {
		used[podAt(slot).service()] = true
		for i := range *dials {
			used[podAt(slot).calls(i)] = true
		}
	}
	for _, want := range []bool{true, false} {
		var slots []int
		for slot := lastNodePods; slot < apps && len(slots) < 50; slot++ {
			if used[podAt(slot).service()] == want {
				slots = append(slots, slot)
			}
		}
		if name := map[bool]string{true: "used", false: "unused"}[want]; len(slots) > 0 {
			before := endpointUpdates.Load()
			down, _ := measure("replace-"+name, len(slots), func() {
				for _, slot := range slots {
					replacePod(slot)
					time.Sleep(100 * time.Millisecond) // so that each has updates of its own
				}
			})
			if want && endpointUpdates.Load() == before {
				fail("no proxy learned of a replaced pod")
			}
			figure("%s_pod_bytes=%d", name, down)
		}
	}

	down, up := measure("reconnect", 1, func() {
		before := r.down.Load()
		(*r.cut.Load())()
		await("the reconnection", func() bool { return r.down.Load() > before+4000 })
		time.Sleep(3 * time.Second)
	})
	figure("services_used=%d reconnect_bytes=%d reconnect_request_bytes=%d agent_peak_mib=%d",
		len(used), down, up, highest)
}

// connectAs returns a connection to the agent whose peer is a process in a pod. No control group is created: the
// process's cgroup file is covered, in this run's own mount namespace.
func connectAs(p pod) *grpc.ClientConn {
	socket := os.NewFile(uintptr(must(syscall.Socket(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0))), "")
	cmd := exec.Command(must(os.Executable()), connectCommand)
	cmd.ExtraFiles = []*os.File{socket}
	cmd.Stderr = os.Stderr
	in := must(cmd.StdinPipe())
	out := must(cmd.StdoutPipe())
	check(cmd.Start())
	go cmd.Wait() // keeps its input open, until this process exits
	cgroup := write("cgroup-"+p.uid(), "0::/kubepods/pod%s/app\n", p.uid())
	check(syscall.Mount(cgroup, fmt.Sprintf("/proc/%d/cgroup", cmd.Process.Pid), "", syscall.MS_BIND, ""))
	must(in.Write([]byte{0}))
	must(out.Read(make([]byte, 1)))
	return must(grpc.NewClient("passthrough:///agent", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<30)), grpc.WithIdleTimeout(0),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return net.FileConn(socket) })))
}

// connectSocket is the child of connectAs.
func connectSocket() {
	must(os.Stdin.Read(make([]byte, 1)))
	check(syscall.Connect(3, &syscall.SockaddrUnix{Name: agentSocket}))
	must(os.Stdout.Write([]byte{0}))
	check(syscall.Exec(must(exec.LookPath("cat")), []string{"cat"}, nil))
}

// follow subscribes to a secret or a filter, and acknowledges each version.
func follow(s interface {
	Send(*discoveryv3.DiscoveryRequest) error
	Recv() (*discoveryv3.DiscoveryResponse, error)
}, message, name string) {
	r := &discoveryv3.DiscoveryRequest{TypeUrl: "type.googleapis.com/envoy." + message, ResourceNames: []string{name}}
	for {
		check(s.Send(r))
		answer := must(s.Recv())
		r.VersionInfo = answer.GetVersionInfo()
		r.ResponseNonce = answer.GetNonce()
	}
}

// simulateProxy opens the streams of an Envoy, and asks for the Services that its pod calls.
func simulateProxy(p pod, conn *grpc.ClientConn) {
	ctx := context.Background()
	for _, name := range []string{"default", "ROOTCA"} {
		go follow(must(secretv3.NewSecretDiscoveryServiceClient(conn).StreamSecrets(ctx)),
			"extensions.transport_sockets.tls.v3.Secret", name)
	}
	for name := range must(envoy.Idle().ECDS()) {
		go follow(must(extensionv3.NewExtensionConfigDiscoveryServiceClient(conn).StreamExtensionConfigs(ctx)),
			"config.core.v3.TypedExtensionConfig", name)
	}
	type request = discoveryv3.DeltaDiscoveryRequest
	node := must((&ads.Proxy{IPs: []netip.Addr{netip.MustParseAddr(p.ip())}, HasInternalListeners: true}).Node())
	stream := must(discoveryv3.NewAggregatedDiscoveryServiceClient(conn).DeltaAggregatedResources(ctx))
	check(stream.Send(&request{Node: node, TypeUrl: ads.ClusterType}))
	check(stream.Send(&request{TypeUrl: ads.ListenerType}))
	ask := &request{Node: node, TypeUrl: ads.ClusterType}
	for i := range *dials {
		ask.ResourceNamesSubscribe = append(ask.ResourceNamesSubscribe,
			netip.AddrPortFrom(clusterIP(p.calls(i)), 80).String())
	}
	check(must(cdsv3.NewClusterDiscoveryServiceClient(conn).DeltaClusters(ctx)).Send(ask))
	for endpoints := map[string]bool{}; ; {
		r := must(stream.Recv())
		check(stream.Send(&request{TypeUrl: r.GetTypeUrl(), ResponseNonce: r.GetNonce()}))
		for _, resource := range r.GetResources() {
			switch c := new(clusterv3.Cluster); {
			case r.GetTypeUrl() == ads.EndpointType && endpoints[resource.GetName()]:
				endpointUpdates.Add(1)
			case r.GetTypeUrl() == ads.EndpointType:
				if endpoints[resource.GetName()] = true; len(endpoints) == *dials {
					proxiesUp.Add(1)
				}
			case resource.GetResource().UnmarshalTo(c) == nil && c.GetEdsClusterConfig() != nil:
				check(stream.Send(&request{
					TypeUrl: ads.EndpointType, ResourceNamesSubscribe: []string{c.GetEdsClusterConfig().GetServiceName()},
				}))
			}
		}
	}
}

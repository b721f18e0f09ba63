package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"runtime"
	"slices"
	"sync"
	"time"

	pb "github.com/linkerd/linkerd2-proxy-api/go/inbound"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/mesh/linkerd/inbound"
	"github.com/chancery-project/chancery/mesh/linkerd/pods"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/linkerd"
	"github.com/chancery-project/chancery/policy/parse"
	"github.com/chancery-project/chancery/policy/percluster"
	"github.com/chancery-project/chancery/test/bench/internal/statistics"
	"github.com/chancery-project/chancery/test/bench/parts"
)

const (
	linkerdPolicies, linkerdPods = 500, 5000
	linkerdEdits                 = 9

	linkerdObjects = `
apiVersion: policy.linkerd.io/v1beta3
kind: Server
metadata: {name: app-%[1]d, namespace: %[2]s}
spec: {podSelector: {matchLabels: {app: app-%[1]d}}, port: http}
---
apiVersion: policy.linkerd.io/v1alpha1
kind: AuthorizationPolicy
metadata: {name: app-%[1]d, namespace: %[2]s}
spec:
  targetRef: {group: policy.linkerd.io, kind: Server, name: app-%[1]d}
  requiredAuthenticationRefs: [{group: policy.linkerd.io, kind: MeshTLSAuthentication, name: shared, namespace: linkerd}]
`
	linkerdShared = `{apiVersion: policy.linkerd.io/v1alpha1, kind: MeshTLSAuthentication,
  metadata: {name: shared, namespace: linkerd}, spec: {identities: [client-%d.example]}}`
)

// linkerdWatch measures how long an edit of one authentication, which all policies require, takes to reach the
// WatchPort stream of every pod. Each pod has its own connection, without TLS, and the clients share the processors.
func linkerdWatch(ctx context.Context, out io.Writer) error {
	for _, namespaces := range []int{1, 100} {
		before := liveHeap()
		s, specs := linkerdMesh(namespaces)
		for _, w := range s.Pods.Workloads() {
			defer s.Policies.All().Subscribe(w).Close()
		}
		index := liveHeap() - before
		took := linkerdFanOut(ctx, s, specs,
			func(edit int) { s.Policies.All().Put("", linkerdParse(linkerdShared, edit)[0]) })
		floor := &broadcast{message: parts.Must(s.GetPort(
			metadata.NewIncomingContext(ctx, metadata.Pairs("ns", specs[0].namespace)), specs[0].PortSpec))}
		bare := linkerdFanOut(ctx, floor, specs, func(int) { floor.changed.Notify() })
		result := "met"
		if took[len(took)-1] >= time.Second || index >= 100<<20 {
			result = "missed"
		}
		median := statistics.Median(took)
		bareMedian := statistics.Median(bare)
		fmt.Fprintf(out, "policy linkerd namespaces=%d policies=%d pods=%d time=%dms max=%dms floor=%dms ratio=%.1f "+
			"index=%dMB target=1000ms,100MB %s\n", namespaces, linkerdPolicies, linkerdPods, median.Milliseconds(),
			took[len(took)-1].Milliseconds(), bareMedian.Milliseconds(), float64(median)/float64(bareMedian), index>>20,
			result)
	}
	return ctx.Err()
}

func liveHeap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // also empties the pools
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

func linkerdParse(format string, args ...any) []policy.Object {
	return parts.Must(parse.Parser{}.ParseYAML(fmt.Appendf(nil, format, args...), "bench"))
}

type watched struct {
	*pb.PortSpec
	namespace string
}

func linkerdMesh(namespaces int) (*inbound.Service, []watched) {
	attacher := attach.NewResolving(parse.Parser{}.Resolver(), policy.Mesh{TrustDomains: []string{"cluster.local"}})
	s := &inbound.Service{
		Policies: percluster.Of(attacher),
		Pods:     pods.NewIndex("c"), Cluster: "c", Settings: linkerd.Defaults(),
		Caller: func(ctx context.Context) (string, string, error) {
			return metadata.ValueFromIncomingContext(ctx, "ns")[0], "app", nil
		},
	}
	objects := linkerdParse(linkerdShared, 0)
	var all []*policy.Workload
	var specs []watched
	for i := range linkerdPods {
		app := i % linkerdPolicies
		namespace := fmt.Sprint("ns-", app%namespaces)
		name := fmt.Sprint("pod-", i)
		if i == app {
			objects = append(objects, linkerdParse(linkerdObjects, app, namespace)...)
		}
		all = append(all, &policy.Workload{
			Namespace: namespace, Name: name, ServiceAccount: "app",
			Labels: map[string]string{"app": fmt.Sprint("app-", app), "pod-template-hash": fmt.Sprint(app),
				"tier": "web"},
			Pod: &policy.Pod{
				PortNames: map[string][]uint16{"http": {8080}}, Probes: map[uint16][]string{8080: {"/live", "/ready"}},
			},
		})
		specs = append(specs, watched{&pb.PortSpec{Workload: namespace + ":" + name, Port: 8080}, namespace})
	}
	s.Policies.All().Replace("", objects)
	s.Pods.Replace("c", all)
	return s, specs
}

// linkerdFanOut returns the sorted times from each edit until every stream has received a message.
func linkerdFanOut(
	ctx context.Context, s pb.InboundServerPoliciesServer, specs []watched, edit func(int),
) (took []time.Duration) {
	server := grpc.NewServer(grpc.ReadBufferSize(4<<10), grpc.WriteBufferSize(4<<10))
	listener := parts.Must(net.Listen("tcp", "127.0.0.1:0"))
	pb.RegisterInboundServerPoliciesServer(server, s)
	go server.Serve(listener)
	defer server.Stop()
	var received sync.WaitGroup
	for _, spec := range specs {
		conn := parts.Must(grpc.NewClient(listener.Addr().String(), grpc.WithStaticStreamWindowSize(1<<20),
			grpc.WithReadBufferSize(4<<10), grpc.WithWriteBufferSize(4<<10),
			grpc.WithTransportCredentials(insecure.NewCredentials())))
		defer conn.Close()
		stream := parts.Must(pb.NewInboundServerPoliciesClient(conn).WatchPort(
			metadata.AppendToOutgoingContext(ctx, "ns", spec.namespace), spec.PortSpec))
		parts.Must(stream.Recv())
		go func() {
			for range linkerdEdits {
				if _, err := stream.Recv(); ctx.Err() == nil {
					parts.Check(err)
				}
				received.Done()
			}
		}()
	}
	for i := range linkerdEdits {
		received.Add(len(specs))
		start := time.Now()
		edit(i + 1)
		received.Wait()
		took = append(took, time.Since(start))
	}
	slices.Sort(took)
	return took
}

// broadcast is the floor: a server that resends one prepared message.
type broadcast struct {
	pb.UnimplementedInboundServerPoliciesServer
	message *pb.Server
	changed notify.Signal
}

func (b *broadcast) WatchPort(_ *pb.PortSpec, stream pb.InboundServerPolicies_WatchPortServer) error {
	for {
		next := b.changed.Next()
		if err := stream.Send(b.message); err != nil {
			return err
		}
		select {
		case <-next:
		case <-stream.Context().Done():
			return nil
		}
	}
}

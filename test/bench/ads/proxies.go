package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/chancery-project/chancery/internal/mesh/ads"
	"github.com/chancery-project/chancery/test/bench/parts"
)

// node describes a proxy that has a listener for each of the called services.
var node = sync.OnceValue(func() *corev3.Node {
	var p ads.Proxy
	for i := range *called {
		p.Outbound = append(p.Outbound, parts.Must(ads.ParseOutbound(fmt.Sprintf("%d=%s:80", 7000+i, name(i)))))
	}
	return parts.Must(p.Node())
})

type request = discoveryv3.DeltaDiscoveryRequest

// proxy is a simulated Envoy with a connection of its own.
type proxy struct {
	conn   *grpc.ClientConn
	stream discoveryv3.AggregatedDiscoveryService_DeltaAggregatedResourcesClient
}

func connect(ctx context.Context, socket string) *proxy {
	conn := parts.Must(grpc.NewClient("unix://"+socket, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<30), grpc.WaitForReady(true))))
	context.AfterFunc(ctx, func() { conn.Close() })
	return &proxy{conn, parts.Must(discoveryv3.NewAggregatedDiscoveryServiceClient(conn).DeltaAggregatedResources(ctx))}
}

// receive returns and acknowledges the resources of the next response.
func (p *proxy) receive() ([]*discoveryv3.Resource, error) {
	r, err := p.stream.Recv()
	if err != nil {
		return nil, err
	}
	return r.Resources, p.stream.Send(&request{TypeUrl: r.TypeUrl, ResponseNonce: r.Nonce})
}

// fetch subscribes, and receives resources until count has accepted one for each called service.
func (p *proxy) fetch(url string, names []string, count func(*discoveryv3.Resource) bool) {
	parts.Check(p.stream.Send(&request{Node: node(), TypeUrl: url, ResourceNamesSubscribe: names}))
	for n := 0; n < *called; {
		for _, r := range parts.Must(p.receive()) {
			if count(r) {
				n++
			}
		}
	}
}

// clusters fetches the clusters, and returns their EDS names.
func (p *proxy) clusters() (names []string) {
	p.fetch(ads.ClusterType, nil, func(r *discoveryv3.Resource) bool {
		var c clusterv3.Cluster
		parts.Check(r.Resource.UnmarshalTo(&c))
		if c.EdsClusterConfig != nil {
			names = append(names, c.EdsClusterConfig.ServiceName)
		}
		return c.EdsClusterConfig != nil
	})
	return names
}

func each(*discoveryv3.Resource) bool { return true }

// timeChanges returns, for each change, the time until the last proxy has it. To keep the run short, the proxies
// subscribe to their endpoints but not to clusters and listeners, which an endpoint does not change.
func timeChanges(ctx context.Context, dir, server string) (took []time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	socket := filepath.Join(dir, server+".sock")
	child := parts.Must(parts.Start(ctx, dir, parts.Must(os.Executable()), server, socket,
		fmt.Sprint("-services=", *services), fmt.Sprint("-endpoints=", *endpoints)))
	defer child.Stop()
	parts.Check(child.WaitFor(ctx, "the socket", func() bool { _, err := os.Stat(socket); return err == nil }))
	names := connect(ctx, socket).clusters()
	received := make(chan []byte, *proxies)
	var g errgroup.Group
	g.SetLimit(4)
	for range *proxies {
		g.Go(func() error {
			p := connect(ctx, socket)
			p.fetch(ads.EndpointType, names, each)
			go func() {
				for all, err := p.receive(); err == nil; all, err = p.receive() {
					for _, r := range all {
						received <- r.Resource.Value
					}
				}
			}()
			return nil
		})
	}
	parts.Check(g.Wait())
	for revision := 1; revision <= *changes; revision++ {
		awaitIdle(child.PID())
		want := []byte(addresses(0, revision)[0])
		began := time.Now()
		parts.Check(syscall.Kill(child.PID(), syscall.SIGUSR1))
		for range *proxies {
			select {
			case got := <-received:
				if !bytes.Contains(got, want) {
					panic("a proxy received something other than the change")
				}
			case <-ctx.Done():
				panic(errors.Join(ctx.Err(), child.Ended()))
			}
		}
		took = append(took, time.Since(began))
	}
	return took
}

// awaitIdle waits until a server has handled the ACKs of the previous change.
func awaitIdle(pid int) {
	for before := time.Duration(-1); ; time.Sleep(200 * time.Millisecond) {
		now := parts.Must(parts.CPUTime(pid))
		if now == before {
			return
		}
		before = now
	}
}

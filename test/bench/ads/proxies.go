package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/test/bench/parts"
)

var node = parts.Must(new(ads.Proxy).Node())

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

// fetch subscribes, and receives resources until count has accepted as many as wanted.
func (p *proxy) fetch(r *request, want int, count func(*discoveryv3.Resource) bool) {
	r.Node = node
	parts.Check(p.stream.Send(r))
	for n := 0; n < want; {
		for _, r := range parts.Must(p.receive()) {
			if count(r) {
				n++
			}
		}
	}
}

// load fetches the called services and the listeners. Like a proxy that reconnects, it names the services' addresses.
func (p *proxy) load() {
	dialed := map[string]string{}
	for i := range *called {
		dialed[ip(240, i+1)+":80"] = "outdated"
	}
	var names []string
	p.fetch(&request{TypeUrl: ads.ClusterType, InitialResourceVersions: dialed}, *called,
		func(r *discoveryv3.Resource) bool {
			var c clusterv3.Cluster
			parts.Check(r.Resource.UnmarshalTo(&c))
			name := c.GetEdsClusterConfig().GetServiceName()
			if name == "" || slices.Contains(names, name) {
				return false
			}
			names = append(names, name)
			return true
		})
	p.fetch(&request{TypeUrl: ads.EndpointType, ResourceNamesSubscribe: names}, *called, each)
	p.fetch(&request{TypeUrl: ads.ListenerType}, 1, each)
}

func each(*discoveryv3.Resource) bool { return true }

// timeChanges returns, for each change, the time until the last proxy has it.
func timeChanges(ctx context.Context, dir, server string) (took []time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	socket := filepath.Join(dir, server+".sock")
	child := parts.Must(parts.Start(ctx, dir, parts.Must(os.Executable()), server, socket,
		fmt.Sprint("-services=", *services), fmt.Sprint("-endpoints=", *endpoints)))
	defer child.Stop()
	parts.Check(child.WaitFor(ctx, "the socket", func() bool { _, err := os.Stat(socket); return err == nil }))
	received := make(chan []byte, *proxies)
	var g errgroup.Group
	g.SetLimit(4)
	for range *proxies {
		g.Go(func() error {
			p := connect(ctx, socket)
			p.load()
			go func() {
				for all, err := p.receive(); err == nil; all, err = p.receive() {
					for _, r := range all {
						if r.Resource.TypeUrl == ads.EndpointType {
							received <- r.Resource.Value
						}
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

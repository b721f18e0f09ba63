package ads

import (
	"context"
	"errors"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"

	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

var podIP = netip.MustParseAddr("10.0.0.1")

// onDemandStream returns the stream of a proxy in a mesh with one pod, and a function that updates the proxy.
func onDemandStream(t *testing.T) (s *stream, update func(answer bool)) {
	server := New(Config{Cluster: "east"})
	server.catalog.apply(notify.Update[*mesh.Resource]{Full: true, Put: map[string]*mesh.Resource{
		mesh.PodAddress{IP: podIP}.Key(): {Pod: &mesh.Pod{Identities: []string{"spiffe://td/a"}}},
	}})
	policies := pkitest.Must(policy.NewEffective(&policy.Set{
		Workload: policy.Workload{Namespace: "shop"}, Peer: policy.PeerModes{Mode: policy.Permissive},
		Mesh: policy.Mesh{RootNamespace: "istio-system", TrustDomains: []string{"td"}, Paths: policy.PathBase},
	}))
	s = newStream(t.Context(), server, &Workload{
		Client:   func() (mesh.Client, <-chan struct{}) { return mesh.Client{Namespace: "shop"}, nil },
		Policies: func() (*policy.Effective, <-chan struct{}) { return policies, nil },
		Trust:    func() (*Trust, <-chan struct{}) { return &Trust{Local: []string{"td"}}, nil },
	})
	s.inputs.proxy = &Proxy{HasInternalListeners: true}
	t.Cleanup(server.attach(s))
	handle := func(nonce string) {
		if err := s.handle(&discoveryv3.DeltaDiscoveryRequest{TypeUrl: ClusterType, ResponseNonce: nonce}); err != nil {
			t.Fatal(err)
		}
	}
	handle("")
	return s, func(answer bool) {
		if responses, _ := s.update(); answer {
			for _, r := range responses {
				handle(r.Nonce)
			}
		}
	}
}

// Every port of a pod is a destination, so the mesh's size does not bound what a proxy can dial.
func TestLoadsAreBounded(t *testing.T) {
	s, update := onDemandStream(t)
	s.demand.streams.Add(15) // as many as a pod can have
	used := netip.AddrPortFrom(podIP, 1)
	for port := range uint16(2000) {
		if err := errors.Join(s.request(t.Context(), netip.AddrPortFrom(podIP, 2+port), false),
			s.request(t.Context(), used, false)); err != nil {
			t.Fatal(err)
		}
		update(true)
		ownClusters := 3 + 2*len(explainedPorts)
		if s.demand.bytes > minTargetBytes+4<<10 || len(s.clusters.held) > 2*len(s.demand.targets)+ownClusters {
			t.Fatalf("%d bytes in %d targets, and %d clusters",
				s.demand.bytes, len(s.demand.targets), len(s.clusters.held))
		}
		if s.clusters.held[used.String()] == "" {
			t.Fatal("the address in use was dropped")
		}
	}
}

func TestAProxyThatDoesNotAnswerHasToWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, update := onDemandStream(t)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		ip := netip.MustParseAddr("10.0.0.2")
		n := 0
		for ; n < 10*maxUnknownTargets && s.request(ctx, netip.AddrPortFrom(ip, uint16(n)), false) == nil; n++ {
			update(false)
		}
		if n != 2*maxUnknownTargets+1 || len(s.demand.targets) != n {
			t.Errorf("%d addresses were taken in, and %d kept", n, len(s.demand.targets))
		}
		time.Sleep(lookupTimeout)
		if update(false); len(s.demand.targets) > maxUnknownTargets {
			t.Errorf("%d targets after no connection waits any more", len(s.demand.targets))
		}
	})
}

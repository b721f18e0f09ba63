package ads

import (
	"context"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

type countedTopics map[mesh.Topic]int

func (c countedTopics) Subscribe(t mesh.Topic) { c[t]++ }

func (c countedTopics) Release(t mesh.Topic, _ string) {
	if c[t]--; c[t] == 0 {
		delete(c, t)
	}
}

func TestAddressesThatWaitForAServerAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, update := onDemandStream(t)
		held := countedTopics{}
		s.topics.source = held
		update(true)
		marks := map[string]*mesh.Resource{
			mesh.PartialKey: {}, mesh.RangeOf(podIP, "").Key(): {}, mesh.AddressTopic(podIP).Key(): {},
		}
		for topic := range held {
			marks[topic.Key()] = new(mesh.Resource)
		}
		s.server.catalog.apply(notify.Update[*mesh.Resource]{Put: marks})
		own := len(held)
		clusters := len(s.clusters.held)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		n := 0
		for ip := podIP.Next(); n < 1000 && s.request(ctx, netip.AddrPortFrom(ip, 80), false) == nil; ip = ip.Next() {
			n++
			update(true)
		}
		if n != maxPendingTargets || len(held) != own+n || len(s.clusters.held) != clusters {
			t.Errorf("%d addresses were taken in, with %d topics and %d clusters", n, len(held)-own,
				len(s.clusters.held)-clusters)
		}
		answered := netip.AddrPortFrom(podIP, 80)
		if err := s.request(ctx, answered, false); err != nil {
			t.Errorf("an answered address had to wait: %v", err)
		}
		time.Sleep(lookupTimeout + time.Second)
		s.demand.sweep = true
		if update(true); s.demand.pending != maxPendingTargets/2 || s.clusters.held[answered.String()] == "" {
			t.Errorf("%d addresses wait after the timeout; clusters: %v", s.demand.pending, s.clusters.held)
		}
		if s.releaseTopics(); len(held) > 0 {
			t.Errorf("%d topics are held after the stream", len(held))
		}
	})
}

func TestAProxysTopicsSelectEachRelatedDestination(t *testing.T) {
	client := mesh.Client{Namespace: "shop", ServiceAccount: "egress"}
	policies := pkitest.Must(policy.NewEffective(&policy.Set{
		Workload: policy.Workload{Namespace: "shop"}, Peer: policy.PeerModes{Mode: policy.Permissive},
		Mesh: policy.Mesh{RootNamespace: "istio-system", TrustDomains: []string{"td"}, Paths: policy.PathBase,
			Providers: map[string]policy.Provider{"p": {Type: "grpc", Service: "auth/authz.example", Port: 1}}},
	}))
	ips := []netip.Addr{podIP}
	served := []mesh.Port{{Endpoints: []mesh.Endpoint{{Address: podIP.String()}}}}
	for _, p := range []*Proxy{{IPs: ips, HasInternalListeners: true}, {IPs: ips, Outbound: []Outbound{{Destination: "bank/db"}}}} {
		o := proxyInputs{proxy: p, client: client, policies: policies}
		topics := p.topics(client, policies)
		for _, d := range []*mesh.Destination{
			{Name: "bank/db"}, {Name: "shop/own", Ports: served}, {Name: "bank/foreign", Ports: served},
			{Name: "auth/authz", Hosts: []string{"authz", "authz.example"}},
			{Name: "x/named", Hosts: []string{"example.org"}, External: new(mesh.External)},
			{Name: "x/shared", Outside: &mesh.Outside{Kind: mesh.ByHost, Name: "example.org"}},
			{Name: "shop/entry", Outside: &mesh.Outside{Namespace: "shop", Kind: mesh.ByHost, Name: "example.org"}},
			{Name: "bank/entry", Outside: &mesh.Outside{Namespace: "bank", Kind: mesh.ByHost, Name: "example.org"}},
			{Name: "bank/provider", Outside: &mesh.Outside{Namespace: "bank", Kind: mesh.ByHost, Name: "authz.example"}},
			{Name: "x/served", External: &mesh.External{
				Backends: []mesh.Backend{{}}, Egress: &mesh.Egress{Namespace: "shop", ServiceAccount: "egress"},
			}},
		} {
			selected := slices.ContainsFunc(d.Topics(), func(t mesh.Topic) bool { return slices.Contains(topics, t) })
			if selected != o.relates(d) {
				t.Errorf("internal listeners %v: %s is selected: %v", p.HasInternalListeners, d.Name, selected)
			}
		}
	}
}

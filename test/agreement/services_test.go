package agreement_test

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/envoy/envoytest"
	"github.com/chancery-project/chancery/policy/policytest"
	"github.com/chancery-project/chancery/trust"
)

func effectiveOf(t *testing.T, s *policy.Set) *policy.Effective {
	t.Helper()
	e, err := policy.NewEffective(s)
	if err != nil {
		t.Fatal(err)
	}
	return e
}

// onWaypoint spreads a set's authorizations over a waypoint and its two Services. It also returns, for each Service,
// an ordinary workload's set with just the policies that should apply.
func onWaypoint(r *rand.Rand, s *policy.Set) (*policy.Set, map[string]*policy.Set) {
	refs := []policy.TargetRef{{Kind: "Service", Name: "a"}, {Kind: "Service", Name: "b"}, {Kind: "Gateway", Name: "wp"}}
	base := *s
	base.Authorizations = nil
	waypoint := base
	own := map[string]*policy.Set{}
	waypoint.Workload.Gateway = &policy.Gateway{Name: "wp", Waypoint: true, Services: refs[:2]}
	for _, ref := range refs[:2] {
		own[s.Workload.Namespace+"/"+ref.Name] = new(base)
	}
	for _, a := range s.Authorizations {
		ref := refs[r.IntN(len(refs))]
		c := *a
		c.Ref.Namespace = s.Workload.Namespace
		c.Target = policy.Target{Refs: []policy.TargetRef{ref}}
		waypoint.Authorizations = append(waypoint.Authorizations, &c)
		for service, set := range own {
			if ref.Kind == "Gateway" || service == s.Workload.Namespace+"/"+ref.Name {
				set.Authorizations = append(set.Authorizations, a)
			}
		}
	}
	return &waypoint, own
}

// TestInvariant9Services checks that a waypoint decides and compiles for each Service as a workload with only that
// Service's policies would. If the Service is unknown, it allows nothing that either Service denies.
func TestInvariant9Services(t *testing.T) {
	differ := 0
	for capability, protocol := range map[policy.Capability]envoy.Protocol{
		policy.HTTP: envoy.ProtocolHTTP, policy.TCP: envoy.ProtocolTCP,
	} {
		r := rand.New(rand.NewPCG(policytest.Seed(t), 1))
		all := cases(t, capability)
		for _, c := range all[len(all)-composites:] {
			set, own := onWaypoint(r, c.Set)
			waypoint := effectiveOf(t, set)
			for _, q := range c.Queries[:min(len(c.Queries), 8)] {
				unknown := decided(waypoint, q)
				for _, q.Service = range []string{"", "foo/a", "foo/b"} {
					got := decided(waypoint, q)
					if envoy := evaluated(t, waypoint, protocol, q); envoy != got {
						t.Fatalf("%s, %q: Decide says %s, the filters %s, for %s", c.Name, q.Service, got, envoy, q)
					}
					if q.Service == "" {
						continue
					}
					plain := q
					plain.Service = ""
					if want := decided(effectiveOf(t, own[q.Service]), plain); got != want ||
						(unknown == policy.Allowed && want != policy.Allowed) {
						t.Fatalf("%s, %s: got %s, and %s without the Service; want %s", c.Name, q.Service, got, unknown, want)
					}
					if got != unknown {
						differ++
					}
				}
			}
		}
	}
	if differ < 100 {
		t.Errorf("the Service mattered for only %d queries", differ)
	}
}

func evaluated(t *testing.T, e *policy.Effective, p envoy.Protocol, q policytest.Query) policy.Outcome {
	t.Helper()
	o := envoy.ListenerOptions{Address: q.Destination, Protocol: p, Upstream: "workload", Service: q.Service}
	l, _, err := envoy.Listener(e, o)
	if err != nil {
		t.Fatal(err)
	}
	r, err := envoytest.Listener(l, q.Query, envoytest.Options{Wire: true, Now: time.Now(), TLS: q.PlainTLS})
	if err != nil {
		t.Fatal(err)
	}
	return r.Outcome
}

// TestInvariant9PeersWithoutSPIFFEIDs checks that Decide and the compiled filters agree on DNS identities and on TLS
// without a client certificate.
func TestInvariant9PeersWithoutSPIFFEIDs(t *testing.T) {
	id, err := trust.ParseID("spiffe://td/ns/a/sa/web.example")
	if err != nil {
		t.Fatal(err)
	}
	peers := []policy.Peer{{}, {TLS: true}, {DNS: "web.example"}, {DNS: "web.other"}, {ID: id}}
	grant := func(g policy.Grant) policy.Set {
		return policy.Set{Ports: []policy.PortPolicy{{Grants: []*policy.Grant{&g}}}}
	}
	anyPrincipal := policy.Clause{{Field: policy.FieldPrincipal, Values: []policy.Value{{Type: policy.Present}}}}
	for want, set := range map[string]policy.Set{
		"-++++": grant(policy.Grant{Clients: policy.ClientsTLS}),
		"--+++": grant(policy.Grant{Clients: policy.ClientsAuthenticated}),
		"--+--": grant(policy.Grant{Clients: policy.ClientsListed, Names: []string{"*.example"}}),
		"---+-": grant(policy.Grant{Clients: policy.ClientsListed, Names: []string{"web.other"}}),
		"----+": {Authorizations: []*policy.Authorization{{Action: policy.Allow, Rules: []policy.Rule{{When: anyPrincipal}}}}},
	} {
		set.Peer.Mode = policy.Permissive
		e := effectiveOf(t, &set)
		c, err := envoy.Compile(e, envoy.Options{})
		if err != nil {
			t.Fatal(err)
		}
		for i, peer := range peers {
			q := policy.Query{Peer: peer}
			r, err := envoytest.TCP(c.TCP, q, envoytest.Options{})
			if d := e.Decide(q); err != nil || r.Outcome != d.Outcome || (d.Outcome == policy.Allowed) != (want[i] == '+') {
				t.Errorf("%s, peer %d: Decide says %s, the filters %s (%v)", want, i, d.Outcome, r.Outcome, err)
			}
		}
	}
}

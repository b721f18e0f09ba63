package xds

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	rpcstatus "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

type (
	request      = discoveryv3.DiscoveryRequest
	deltaRequest = discoveryv3.DeltaDiscoveryRequest
)

// service serves the resources in versions and records the answers that it gets.
type service struct {
	*Subscription[*Entry, string]
	versions map[string]string
	answers  []string
}

func newService(t Type) *service {
	t.MaxNames = 3
	t.MaxNameLen = 10
	t.Version = func([]*Resource) string { return "" }
	s := &service{versions: map[string]string{"a": "1", "b": "1"}}
	s.Subscription = NewSubscription(&t, s)
	return s
}

func (*service) OnSubscribe(string) *Entry    { return new(Entry) }
func (*service) OnResubscribe(*Entry)         {}
func (*service) OnUnsubscribe(string, *Entry) {}
func (*service) OnRestore(*Entry)             {}
func (*service) OnUpdate(bool)                {}

func (s *service) OnAnswer(sent []string, nack *rpcstatus.Status) {
	s.answers = append(s.answers, fmt.Sprint(sent, nack == nil))
}

func (s *service) diff() Diff {
	d := Diff{Resolved: true}
	for _, name := range slices.Sorted(maps.Keys(s.Names)) {
		if version, ok := s.versions[name]; ok {
			d.Offer(s.Names[name], &Resource{Name: name, Version: version})
		} else {
			d.Withdraw(s.Names[name], name)
		}
	}
	return d
}

func nameOf(r *Resource) string { return r.Name }

func check(t *testing.T, what string, got any, want string) {
	t.Helper()
	if fmt.Sprint(got) != want {
		t.Fatalf("%s: got %v, want %s", what, got, want)
	}
}

func TestStateOfTheWorld(t *testing.T) {
	s := newService(Type{})
	exchange := func(r *request) *discoveryv3.DiscoveryResponse {
		t.Helper()
		check(t, "error", s.Handle(r), "<nil>")
		return s.Response(s.diff(), nameOf)
	}
	both := []string{"a", "b"}
	first := exchange(&request{ResourceNames: both})
	s.versions["a"] = "2"
	second := s.Response(s.diff(), nameOf)
	check(t, "resources after one changed", len(second.GetResources()), "2")
	check(t, "stale request is ignored", exchange(&request{ResponseNonce: first.GetNonce()}) == nil, "true")
	nack := &request{ResourceNames: both, ResponseNonce: second.GetNonce(), ErrorDetail: &rpcstatus.Status{}}
	check(t, "NACK causes no resend", exchange(nack) == nil, "true")
	empty := exchange(&request{ResponseNonce: second.GetNonce()})
	check(t, "unsubscribing is answered", empty != nil && len(empty.GetResources()) == 0, "true")
	exchange(&request{ResponseNonce: empty.GetNonce()})
	check(t, "answers", s.answers, "[[a b] false [] true]")
}

func TestDelta(t *testing.T) {
	s := newService(Type{})
	exchange := func(r *deltaRequest) string {
		t.Helper()
		check(t, "error", s.HandleDelta(r), "<nil>")
		resp := s.DeltaResponse(s.diff(), nameOf)
		var names []string
		for _, r := range resp.GetResources() {
			names = append(names, r.GetName())
		}
		return fmt.Sprint(names, resp.GetRemovedResources())
	}
	check(t, "first response", exchange(&deltaRequest{
		ResourceNamesSubscribe: []string{"a", "b", "c"}, InitialResourceVersions: map[string]string{"a": "1", "b": "0"},
	}), "[b] [c]")
	check(t, "repeated names", exchange(&deltaRequest{ResourceNamesSubscribe: []string{"a", "c"}}), "[a] [c]")
	check(t, "ACK of the earlier response", exchange(&deltaRequest{ResponseNonce: "1"}), "[] []")
	check(t, "answers", s.answers, "[[b] true]")
	clear(s.versions)
	check(t, "removal", exchange(&deltaRequest{ResourceNamesUnsubscribe: []string{"a"}}), "[] [b]")
	err := s.HandleDelta(&deltaRequest{ResourceNamesSubscribe: []string{"d", "e"}})
	check(t, "too many names", status.Code(err), codes.InvalidArgument.String())
}

func TestTypeOptions(t *testing.T) {
	for _, on := range []bool{false, true} {
		want := fmt.Sprint(on)
		for _, names := range [][]string{nil, {"*"}} {
			world := newService(Type{Wildcard: on})
			delta := newService(Type{Wildcard: on})
			check(t, "error", world.Handle(&request{ResourceNames: names}), "<nil>")
			check(t, "error", delta.HandleDelta(&deltaRequest{ResourceNamesSubscribe: names}), "<nil>")
			check(t, "wildcard", world.Wildcard(), want)
			check(t, "delta wildcard", delta.Wildcard(), want)
		}
		s := newService(Type{})
		check(t, "error", s.Handle(&request{ResourceNames: []string{"a"}, ResponseNonce: "7"}), "<nil>")
		check(t, "first request with an old nonce is applied", len(s.Names) == 1, "true")

		repeated := &deltaRequest{ResourceNamesSubscribe: []string{"a", "a", "a", "a"}}
		check(t, "duplicates are counted", newService(Type{LimitDeltaRequests: on}).HandleDelta(repeated) != nil, want)
	}
}

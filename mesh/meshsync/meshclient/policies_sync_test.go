package meshclient

import (
	"context"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// The first message of a stream subscribes to the workload's policies. They apply without an update to acknowledge, and
// the agent reports when the enforcer has them. Each server has its own generations.
func TestPoliciesOverSync(t *testing.T) { synctest.Test(t, testPoliciesOverSync) }

func testPoliciesOverSync(t *testing.T) {
	servers := startServers(t, 1)
	var mu sync.Mutex
	var enforced *policy.Set
	state := PolicyState{Consumers: 1}
	changed := make(chan struct{})
	workload := policy.Workload{Namespace: "foo", ServiceAccount: "web", Labels: map[string]string{"app": "web"}}
	table := OpenPolicies(PolicyConfig{
		Workload: workload,
		Enforcer: enforcer{
			enforce: func(s *policy.Set) (uint64, error) {
				mu.Lock()
				defer mu.Unlock()
				enforced = s
				return s.Generation, nil
			},
			state: func() (PolicyState, <-chan struct{}) {
				mu.Lock()
				defer mu.Unlock()
				return state, changed
			},
		},
	})
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- table.Run(ctx) }()
	defer func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}()
	servers.sync(PolicyResource(table))

	st := servers.next()
	first := st.request().GetWorkloads()
	if len(first) != 1 || first[0].GetNamespace() != "foo" || first[0].GetLabels()["app"] != "web" || first[0].GetAcknowledged() != 0 || first[0].GetConsumers() != 1 {
		t.Fatalf("the agent begins with %v", first)
	}
	say := func(generation uint64, mode policy.Mode) *chanceryv1.SyncUpdate {
		set := &policy.Set{Generation: generation, Workload: workload, Mesh: policy.Mesh{RootNamespace: "istio-system", TrustDomains: []string{"td"}, Paths: policy.PathBase}, Peer: policy.PeerModes{Mode: mode}}
		return &chanceryv1.SyncUpdate{Policies: []*chanceryv1.PolicySet{{Key: first[0].GetKey(), Generation: generation, Set: pkitest.Must(set.Encode())}}}
	}
	// until reads the agent's requests until one acknowledges the generation.
	until := func(generation uint64) {
		t.Helper()
		for {
			r := st.request()
			if r.GetAcknowledged() != 0 {
				t.Errorf("policies alone are acknowledged as an update: %v", r)
			}
			if x := r.GetWorkloads(); len(x) == 1 && x[0].GetAcknowledged() == generation {
				return
			}
		}
	}
	taken := func(number uint64) {
		mu.Lock()
		defer mu.Unlock()
		state.Taken = number
		close(changed)
		changed = make(chan struct{})
	}
	if err := st.Send(say(7, policy.Strict)); err != nil {
		t.Fatal(err)
	}
	taken(7)
	until(7)
	mu.Lock()
	if enforced == nil || enforced.Peer.Mode != policy.Strict {
		t.Errorf("enforced is %+v", enforced)
	}
	mu.Unlock()
	st.end <- status.Error(codes.Unavailable, "stopping")
	st = servers.next()
	if x := st.request().GetWorkloads(); len(x) != 1 || x[0].GetAcknowledged() != 0 || x[0].GetKey() != first[0].GetKey() {
		t.Errorf("at another server it begins with %v", x)
	}
	if err := st.Send(say(3, policy.Strict)); err != nil { // the same policies, under this server's generation number
		t.Fatal(err)
	}
	until(3)
}

// TestAgentLeavesAServerWithOlderPolicies checks that an agent switches servers when its server keeps sending stale
// policies, and that it accepts a set without resource versions, as a server sends that reads only files.
func TestAgentLeavesAServerWithOlderPolicies(t *testing.T) {
	synctest.Test(t, testAgentLeavesAServerWithOlderPolicies)
}

func testAgentLeavesAServerWithOlderPolicies(t *testing.T) {
	servers := startServers(t, 2)
	workload := policy.Workload{Namespace: "foo", ServiceAccount: "web"}
	var mode policy.Mode
	var mu sync.Mutex // guards mode
	table := OpenPolicies(PolicyConfig{
		Workload: workload,
		Enforcer: enforcer{
			enforce: func(s *policy.Set) (uint64, error) {
				mu.Lock()
				defer mu.Unlock()
				mode = s.Peer.Mode
				return s.Generation, nil
			},
			state: func() (PolicyState, <-chan struct{}) { return PolicyState{}, nil },
		},
	})
	log := servers.sync(PolicyResource(table))
	say := func(st *syncStream, mode policy.Mode, read ...*chanceryv1.PolicyReading) {
		t.Helper()
		asked := st.request().GetWorkloads()
		set := &policy.Set{Generation: 7, Workload: workload, Mesh: policy.Mesh{RootNamespace: "istio-system", TrustDomains: []string{"td"}, Paths: policy.PathBase}, Peer: policy.PeerModes{Mode: mode}}
		if err := st.Send(&chanceryv1.SyncUpdate{Policies: []*chanceryv1.PolicySet{{Key: asked[0].GetKey(), Generation: 7, Set: pkitest.Must(set.Encode()), Readings: read}}}); err != nil {
			t.Fatal(err)
		}
	}
	up := func(revision uint64) *chanceryv1.PolicyReading {
		return &chanceryv1.PolicyReading{Cluster: "east", Kind: "PeerAuthentication", Revision: revision}
	}
	st := servers.next()
	say(st, policy.Strict, up(105))
	until := func(what string, is func(PolicyStatus) bool) {
		t.Helper()
		for end := time.Now().Add(20 * time.Second); !is(table.Status()); time.Sleep(5 * time.Millisecond) {
			if time.Now().After(end) {
				t.Fatalf("not within 20 s: %s; it is %+v", what, table.Status())
			}
		}
	}
	until("it is taken", func(s PolicyStatus) bool { return s.FromCurrentServer })
	st.end <- status.Error(codes.Unavailable, "stopping")
	stale := servers.next()
	if stale.server == st.server {
		t.Fatal("it goes back to the server that stops")
	}
	say(stale, policy.Permissive, up(104))
	for {
		w := stale.request().GetWorkloads()[0]
		if len(w.GetNewer()) == 1 && w.GetNewer()[0].GetRevision() == 105 && len(w.GetRejections()) == 1 && w.GetRejections()[0].GetGeneration() == 7 {
			break
		}
	}
	last := servers.next()
	if last.server == stale.server {
		t.Error("it stays with the server that has older policies")
	}
	if !strings.Contains(log.String(), "another server has had newer roots, CRLs or policies for a while") {
		t.Errorf("it says %s", log)
	}
	mu.Lock()
	if mode != policy.Strict {
		t.Errorf("enforced is %s", mode)
	}
	mu.Unlock()
	say(last, policy.Disable)
	until("it is taken", func(s PolicyStatus) bool { return s.FromCurrentServer && s.Set.Peer.Mode == policy.Disable })
}

// enforcer is a Enforcer that the test controls.
type enforcer struct {
	enforce func(*policy.Set) (uint64, error)
	state   func() (PolicyState, <-chan struct{})
}

func (e enforcer) Enforce(s *policy.Set) (uint64, error) { return e.enforce(s) }
func (e enforcer) State() (PolicyState, <-chan struct{}) { return e.state() }

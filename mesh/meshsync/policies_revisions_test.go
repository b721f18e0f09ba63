package meshsync

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
)

// revisionSource is a fake policy source that reports the resource version it has observed.
type revisionSource struct {
	mu  sync.Mutex // guards all
	all []ResourceVersion
}

func (b *revisionSource) at(look func()) []ResourceVersion {
	b.mu.Lock()
	defer b.mu.Unlock()
	look()
	return slices.Clone(b.all)
}

func (b *revisionSource) read(revision uint64, failing bool, change func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	change()
	b.all = []ResourceVersion{{"east", "AuthorizationPolicy", revision, failing}}
}

// said summarizes the policy sets in the agent's next update, with their resource versions.
func (a *agent) said() string {
	a.t.Helper()
	synctest.Wait()
	var out []string
	for _, s := range a.update().GetPolicies() {
		set, err := policy.DecodeSet(s.GetSet())
		if err != nil {
			a.t.Fatal(err)
		}
		text := fmt.Sprintf("%s has %d", s.GetKey(), len(set.Authorizations))
		for _, r := range s.GetReadings() {
			text += fmt.Sprintf(", %s %s %d %t", r.GetCluster(), r.GetKind(), r.GetRevision(), r.GetFailing())
		}
		out = append(out, text)
	}
	return strings.Join(out, "; ")
}

// TestSetsSayHowFarWasRead checks that each policy set carries the resource versions that the server has observed. An
// agent that rejected a set as stale gets it again when the server catches up, or when the watch fails or recovers.
// Other agents do not.
func TestSetsSayHowFarWasRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &revisionSource{}
		attacher := attach.New(policy.Mesh{TrustDomains: []string{"td"}})
		registry := NewPolicyRegistry(PolicySource{Subscribe: func(w policy.Workload) PolicySubscription { return attacher.Subscribe(w) }, At: b.at}, nil)
		attacher.Replace("cluster east", nil)
		open := func() *agent {
			a := &agent{t: t}
			a.PolicyStream = registry.Open("spiffe://td/ns/foo/sa/sa", "192.0.2.1:1", "a", func() { a.news++ })
			return a
		}
		one := open()
		other := open()
		ask := func(a *agent, newer ...*chanceryv1.PolicyReading) {
			w := workload("k", "web", "web-1")
			w.Newer = newer
			if len(newer) > 0 {
				w.Rejections = []*chanceryv1.PolicyRejection{{Why: "older"}}
			}
			if err := CheckWorkloads([]*chanceryv1.PolicyWorkload{w}); err != nil {
				t.Fatal(err)
			}
			a.Subscribe([]*chanceryv1.PolicyWorkload{w})
			synctest.Wait()
		}
		knows := &chanceryv1.PolicyReading{Cluster: "east", Kind: "AuthorizationPolicy", Revision: 300}
		ask(one)
		ask(other)
		eq(t, "nothing is compared", one.said(), "k has 0")
		eq(t, "nor with another", other.said(), "k has 0")
		b.read(100, false, func() { attacher.Put("cluster east", deny("foo", "a", "", "bad")) })
		eq(t, "a change", one.said(), "k has 1, east AuthorizationPolicy 100 false")
		eq(t, "a change with another", other.said(), "k has 1, east AuthorizationPolicy 100 false")
		b.read(150, false, func() {})
		time.Sleep(time.Minute)
		eq(t, "what changes nothing is not told", one.said(), "")

		ask(one, knows)
		r := registry.Reports()
		i := slices.IndexFunc(r, func(r PolicyReport) bool { return len(r.Newer) > 0 })
		if len(r) != 2 || i < 0 || r[i].Newer[0].GetRevision() != 300 || r[i].Read[0].Revision != 100 {
			t.Errorf("the reports are %+v", r)
		}
		time.Sleep(time.Minute)
		eq(t, "while no more is read that reaches it", one.said(), "")
		b.read(150, true, func() {})
		time.Sleep(2 * time.Second)
		eq(t, "it cannot be read now", one.said(), "k has 1, east AuthorizationPolicy 150 true")
		ask(one, knows)
		b.read(160, false, func() {})
		time.Sleep(2 * time.Second)
		eq(t, "it can be again", one.said(), "k has 1, east AuthorizationPolicy 160 false")
		ask(one, knows)
		b.read(300, false, func() {})
		time.Sleep(2 * time.Second)
		eq(t, "as much was read", one.said(), "k has 1, east AuthorizationPolicy 300 false")
		eq(t, "others are told nothing of it", other.said(), "")
		ask(one)
		b.read(100, true, func() {})
		time.Sleep(time.Minute)
		eq(t, "nobody waits any more", one.said(), "")
		registry.mu.Lock()
		eq(t, "nobody looks any more", registry.waiting, false)
		registry.mu.Unlock()
		ask(one, knows)
		one.Close()
		other.Close()
		time.Sleep(2 * revisionPoll) // lets the poller exit, so that the synctest bubble can end
	})
}

// TestSetAndResourceVersionsAreOfOneMoment checks that a policy set and its resource version are a consistent snapshot
// under concurrent updates: a set with n policies has version n.
func TestSetAndResourceVersionsAreOfOneMoment(t *testing.T) {
	b := &revisionSource{}
	attacher := attach.New(policy.Mesh{TrustDomains: []string{"td"}})
	registry := NewPolicyRegistry(PolicySource{Subscribe: func(w policy.Workload) PolicySubscription { return attacher.Subscribe(w) }, At: b.at}, nil)
	attacher.Replace("cluster east", nil)
	b.read(0, false, func() {})
	woken := make(chan struct{}, 1)
	s := registry.Open("spiffe://td/ns/foo/sa/sa", "192.0.2.1:1", "a", func() {
		select {
		case woken <- struct{}{}:
		default:
		}
	})
	defer s.Close()
	s.Subscribe([]*chanceryv1.PolicyWorkload{workload("k", "web", "web-1")})
	const most = 300
	go func() {
		for i := range most {
			b.read(uint64(i+1), false, func() { attacher.Put("cluster east", deny("foo", fmt.Sprint("p", i), "", "bad")) })
		}
	}()
	a := &agent{t: t, PolicyStream: s}
	for end := time.After(30 * time.Second); ; {
		select {
		case <-woken:
		case <-end:
			t.Fatal("the last set is not said")
		}
		for _, said := range a.update().GetPolicies() {
			set, err := policy.DecodeSet(said.GetSet())
			if err != nil {
				t.Fatal(err)
			}
			n := len(set.Authorizations)
			r := said.GetReadings()[0].GetRevision()
			if uint64(n) != r {
				t.Fatalf("a set of %d policies is said to be read up to %d", n, r)
			} else if n == most {
				return
			}
		}
	}
}

// TestResourceVersionsAreChecked checks that the resource versions an agent reports are rejected if there are too many,
// or if a cluster or kind is empty or too long.
func TestResourceVersionsAreChecked(t *testing.T) {
	for name, newer := range map[string][]*chanceryv1.PolicyReading{
		"too many":     slices.Repeat([]*chanceryv1.PolicyReading{{Cluster: "c", Kind: "k"}}, MaxResourceVersions+1),
		"no cluster":   {{Kind: "k"}},
		"no kind":      {{Cluster: "c"}},
		"long cluster": {{Cluster: strings.Repeat("c", maxName+1), Kind: "k"}},
		"long kind":    {{Cluster: "c", Kind: strings.Repeat("k", maxKind+1)}},
	} {
		w := workload("k", "web", "web-1")
		w.Newer = newer
		if err := CheckWorkloads([]*chanceryv1.PolicyWorkload{w}); status.Code(err) != codes.InvalidArgument {
			t.Errorf("%s: %v", name, err)
		}
	}
}

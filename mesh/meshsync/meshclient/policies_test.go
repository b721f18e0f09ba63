package meshclient

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/durable/durabletest"
	"github.com/chancery-project/chancery/policy"
)

var web = policy.Workload{Namespace: "foo", ServiceAccount: "web", Name: "web-1", Labels: map[string]string{"app": "web"}}

// proxies is a fake enforcer for a PolicyTable. The test sets its acknowledgment state with say.
type proxies struct {
	mu      sync.Mutex
	set     *policy.Set
	number  uint64
	state   PolicyState
	changed chan struct{}
	refuse  string // the name of a policy that cannot be enforced
}

func newProxies() *proxies { return &proxies{changed: make(chan struct{})} }

func (p *proxies) Enforce(s *policy.Set) (uint64, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, err := policy.NewEffective(s); err != nil {
		return 0, err
	}
	for _, a := range s.Authorizations {
		if a.Ref.Name == p.refuse {
			return 0, errors.New("it cannot be enforced")
		}
	}
	p.set = s
	p.number++
	return p.number, nil
}

func (p *proxies) State() (PolicyState, <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.state, p.changed
}

func (p *proxies) say(s PolicyState) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.state = s
	close(p.changed)
	p.changed = make(chan struct{})
}

func (p *proxies) open(file string, w policy.Workload, log *strings.Builder) *PolicyTable {
	c := PolicyConfig{File: file, Workload: w, Enforcer: p}
	if log != nil {
		c.Logger = slog.New(slog.NewTextHandler(log, nil))
	}
	return OpenPolicies(c)
}

// enforced formats the names of the policies in effect.
func (p *proxies) enforced() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.set == nil {
		return "nothing is known"
	}
	var names []string
	for _, a := range p.set.Authorizations {
		names = append(names, a.Ref.Name)
	}
	return "[" + strings.Join(names, " ") + "]"
}

func setFor(w policy.Workload, generation uint64, names ...string) *policy.Set {
	w.Name = ""
	s := &policy.Set{Generation: generation, Workload: w, Mesh: policy.Mesh{RootNamespace: "istio-system", TrustDomains: []string{"td"}, Paths: policy.PathBase}, Peer: policy.PeerModes{Mode: policy.Permissive}}
	for _, n := range names {
		s.Authorizations = append(s.Authorizations, &policy.Authorization{Ref: policy.Ref{Kind: "AuthorizationPolicy", Namespace: "foo", Name: n}, Action: policy.Deny, Target: policy.Target{Namespace: "foo"}})
	}
	return s
}

func (t *PolicyTable) say(x *testing.T, s *policy.Set) {
	x.Helper()
	data, err := s.Encode()
	if err != nil {
		x.Fatal(err)
	}
	t.Take([]*chanceryv1.PolicySet{{Key: t.asked().GetKey(), Generation: s.Generation, Set: data}})
}

func (t *PolicyTable) asked() *chanceryv1.PolicyWorkload {
	all, _ := t.Subscriptions()
	return all[0]
}

func eq[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

// TestPoliciesD26TheLastUpdateStaysInEffect checks that the last accepted policy set stays in effect, also across a
// restart. A set that is malformed, unenforceable or for another workload changes nothing, and the last two are
// reported to the server. A cached set for another workload is ignored.
func TestPoliciesD26TheLastUpdateStaysInEffect(t *testing.T) {
	file := filepath.Join(t.TempDir(), "bundle.policies")
	var log strings.Builder
	p := newProxies()
	n := p.open(file, web, &log)
	eq(t, "at first", p.enforced(), "nothing is known")
	n.Take(nil)
	eq(t, "after silence", p.enforced(), "nothing is known")
	n.say(t, setFor(web, 5, "a", "b"))
	eq(t, "the first word", p.enforced(), "[a b]")
	eq(t, "name of the pod", p.set.Workload.Name, "web-1")
	key := n.asked().GetKey()
	p.refuse = "bad"
	for _, wrong := range []*chanceryv1.PolicySet{
		{Key: key, Generation: 6, Set: []byte("{")},
		{Key: key, Generation: 6, Set: []byte(`{"generation":6,"more":1}`)},
		{Key: key, Generation: 6},
		{Key: "other", Generation: 6, Set: []byte(`{}`)},
	} {
		n.Take([]*chanceryv1.PolicySet{wrong})
		eq(t, "after what cannot be read", p.enforced(), "[a b]")
	}
	other := web
	other.Labels = map[string]string{"app": "other"}
	data, err := setFor(other, 6).Encode()
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		n.Take([]*chanceryv1.PolicySet{{Key: key, Generation: 6, Set: data}})
	}
	eq(t, "after what is of another workload", p.enforced(), "[a b]")
	if r := n.asked().GetRejections(); len(r) != 1 || r[0].GetGeneration() != 6 || !strings.Contains(r[0].GetWhy(), "another workload") {
		t.Errorf("the server is told %v", r)
	}
	eq(t, "times that it is logged", strings.Count(log.String(), "another workload"), 1)
	n.say(t, setFor(web, 7, "bad"))
	eq(t, "after what cannot be enforced", p.enforced(), "[a b]")
	eq(t, "rejections", n.asked().GetRejections()[0].GetWhy(), "it cannot be enforced")
	n.say(t, setFor(web, 8, "a", "b"))
	eq(t, "rejections after a word that is taken", len(n.asked().GetRejections()), 0)
	n.say(t, setFor(web, 9))
	eq(t, "an empty word is one", p.enforced(), "[]")
	n.say(t, setFor(web, 10, "c"))
	n.save()
	if info, err := os.Stat(file); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the file is %v, %v", info, err)
	}

	p = newProxies()
	renamed := web
	renamed.Name = "web-2"
	n = p.open(file, renamed, nil)
	eq(t, "after a restart", p.enforced(), "[c]")
	eq(t, "acknowledged", n.asked().GetAcknowledged(), 0)
	if s := n.Status(); s.FromCurrentServer || s.Set.Workload.Name != "web-2" {
		t.Errorf("after a restart it is %+v", s)
	}
	for _, w := range []policy.Workload{other, {Namespace: "bar", ServiceAccount: "web", Labels: web.Labels}, {Namespace: "foo", ServiceAccount: "web"}} {
		p = newProxies()
		p.open(file, w, &log)
		eq(t, "another workload", p.enforced(), "nothing is known")
	}
	p = newProxies()
	p.refuse = "c"
	p.open(file, web, &log)
	eq(t, "what cannot be enforced any more", p.enforced(), "nothing is known")
}

// A generation from the current server is acknowledged once all consumers have it. An unchanged set is not enforced
// again.
func TestAcknowledgements(t *testing.T) {
	p := newProxies()
	n := p.open("", web, nil)
	n.say(t, setFor(web, 5, "a"))
	eq(t, "before anybody has it", n.asked().GetAcknowledged(), 0)
	p.say(PolicyState{Taken: 1, Consumers: 2})
	eq(t, "when all have it", n.asked().GetAcknowledged(), 5)
	eq(t, "consumers", n.asked().GetConsumers(), 2)
	n.say(t, setFor(web, 6, "b"))
	eq(t, "before the next one is taken", n.asked().GetAcknowledged(), 5)
	p.say(PolicyState{Taken: 1, Consumers: 2, Rejections: []*chanceryv1.PolicyRejection{{Resource: "r", Consumer: "c", Why: strings.Repeat("w", 2000)}}})
	if r := n.asked().GetRejections(); len(r) != 1 || r[0].GetGeneration() != 6 || len(r[0].GetWhy()) != maxWhy {
		t.Errorf("rejections are %v", r)
	}
	p.say(PolicyState{Taken: 2, Consumers: 2})
	eq(t, "then", n.asked().GetAcknowledged(), 6)

	n.Leave() // another server, with its own generations
	eq(t, "at another server", n.asked().GetAcknowledged(), 0)
	n.say(t, setFor(web, 3, "b"))
	eq(t, "which says the same", n.asked().GetAcknowledged(), 3)
	eq(t, "times that something was enforced", p.number, 2)
	n.Leave()
	n.say(t, setFor(web, 2, "c"))
	eq(t, "which says something else", n.asked().GetAcknowledged(), 0)
	p.say(PolicyState{})
	eq(t, "when nobody is left", n.asked().GetAcknowledged(), 0)
}

// New labels make a new workload, with a subscription under another key that ignores updates for the old one. The
// previous policies apply until the first update.
func TestOtherLabels(t *testing.T) {
	p := newProxies()
	n := p.open("", web, nil)
	before := n.asked().GetKey()
	n.say(t, setFor(web, 5, "a"))
	other := web
	other.Labels = map[string]string{"app": "web", "version": "2"}
	_, changed := n.Subscriptions()
	n.SetWorkload(web)
	select {
	case <-changed:
		t.Error("the same labels are news")
	default:
	}
	n.SetWorkload(other)
	<-changed
	if w := n.asked(); w.GetKey() == before || len(w.GetLabels()) != 2 || w.GetAcknowledged() != 0 {
		t.Errorf("then it asks for %v", w)
	}
	late, err := setFor(web, 6, "late").Encode()
	if err != nil {
		t.Fatal(err)
	}
	n.Take([]*chanceryv1.PolicySet{{Key: before, Generation: 6, Set: late}})
	eq(t, "until there is a word", p.enforced(), "[a]")
	n.say(t, setFor(other, 7, "b"))
	eq(t, "then", p.enforced(), "[b]")
	gateway := other
	gateway.Gateway = &policy.Gateway{Name: "gw", Class: "istio"}
	n.SetWorkload(gateway)
	eq(t, "a gateway is said", n.asked().GetGateway(), `{"name":"gw","class":"istio"}`)
}

// Run saves new policies, retries a failed write, and reports acknowledgments at most a few times a second.
func TestRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		file := filepath.Join(dir, "sub", "policies") // in a missing directory
		var log strings.Builder
		p := newProxies()
		n := p.open(file, web, &log)
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- n.Run(ctx) }()
		n.say(t, setFor(web, 1, "a"))
		time.Sleep(10 * time.Second)
		synctest.Wait()
		eq(t, "failures that are logged", strings.Count(log.String(), "cannot save the policies"), 1)
		if err := os.Mkdir(filepath.Dir(file), 0o700); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Second)
		q := newProxies()
		q.open(file, web, nil)
		eq(t, "it is written in the end", q.enforced(), "[a]")

		told := 0
		for i := range 100 { // 100 changes in one second
			_, changed := n.Subscriptions()
			p.say(PolicyState{Taken: uint64(i), Consumers: 1})
			time.Sleep(10 * time.Millisecond)
			select {
			case <-changed:
				told++
			default:
			}
		}
		if told < 3 || told > 6 {
			t.Errorf("within a second it is told %d times", told)
		}
		_, changed := n.Subscriptions()
		p.say(PolicyState{Taken: 1, Consumers: 77})
		<-changed
		eq(t, "the last state is told", n.asked().GetConsumers(), 77)
		n.say(t, setFor(web, 2, "b"))
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
		q = newProxies()
		q.open(file, web, nil)
		eq(t, "at the end it is written", q.enforced(), "[b]")
	})
}

// TestPoliciesFaultsOfTheFile injects a fault at each step of writing the cache file. The file must hold the old or the
// new policies, and the next save must repair it.
func TestPoliciesFaultsOfTheFile(t *testing.T) {
	kept := func(dir string) string {
		p := newProxies()
		p.open(filepath.Join(dir, "policies"), web, nil)
		return p.enforced()
	}
	one := func(n int, mode durabletest.Mode) int {
		dir := t.TempDir()
		x := newProxies().open(filepath.Join(dir, "policies"), web, nil)
		x.say(t, setFor(web, 1, "a"))
		x.save()
		w := durabletest.Watch(t, dir)
		w.FailAt(n, mode)
		x.say(t, setFor(web, 2, "b"))
		x.save()
		if got := kept(w.Copy()); got != "[a]" && got != "[b]" {
			t.Errorf("%s: the file has %s", w.Failed(), got)
		}
		if !w.Dead() {
			x.save()
			if got := kept(w.Copy()); got != "[b]" {
				t.Errorf("%s: it is not mended: %s", w.Failed(), got)
			}
		}
		return w.Steps()
	}
	total := one(-1, "")
	if total < 4 {
		t.Errorf("a write has %d steps", total)
	}
	for n := range total {
		for _, mode := range durabletest.Modes {
			one(n, mode)
		}
	}
}

// Any file content is either rejected, or is a policy set for this workload.
func FuzzPoliciesParse(f *testing.F) {
	data, err := setFor(web, 1, "a").Encode()
	if err != nil {
		f.Fatal(err)
	}
	f.Add([]byte(fmt.Sprintf(`{"format":1,"set":%s}`, data)))
	f.Add([]byte(`{"format":1,"set":null}`))
	f.Add([]byte(`{"format":2,"set":{}}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		set, _, err := newProxies().open("", web, nil).parse(data)
		if (set == nil) == (err == nil) || (set != nil && keyOf(set.Workload) != keyOf(web)) {
			t.Errorf("%q is read as %+v, %v", data, set, err)
		}
	})
}

// A rejection would leave the previous set in effect, which allows what the new one denies.
func TestASetWithAnUnknownFeatureIsEnforcedAsADenial(t *testing.T) {
	file := filepath.Join(t.TempDir(), "bundle.policies")
	var log strings.Builder
	p := newProxies()
	n := p.open(file, web, &log)
	n.say(t, setFor(web, 5, "a"))
	data, err := setFor(web, 6, "a").Encode()
	if err != nil {
		t.Fatal(err)
	}
	later := strings.Replace(string(data), "{", `{"requires":["later"],`, 1)
	for range 2 {
		n.Take([]*chanceryv1.PolicySet{{Key: n.asked().GetKey(), Generation: 6, Set: []byte(later)}})
	}
	eq(t, "in effect", p.enforced(), "[upgrade-the-agent]")
	eq(t, "times that it is logged", strings.Count(log.String(), "lacks the policy feature later"), 1)
	if r := n.asked().GetRejections(); len(r) != 1 || r[0].GetGeneration() != 6 || !strings.Contains(r[0].GetWhy(), "upgrade the agent") {
		t.Errorf("the server is told %v", r)
	}
	n.save()
	p = newProxies()
	n = p.open(file, web, nil)
	eq(t, "after a restart", p.enforced(), "[upgrade-the-agent]")
	n.say(t, setFor(web, 7, "a"))
	eq(t, "without the feature", p.enforced(), "[a]")
	eq(t, "rejections without the feature", len(n.asked().GetRejections()), 0)
}

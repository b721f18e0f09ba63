package ecds

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	rpcstatus "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/envoy/envoytest"
	"github.com/chancery-project/chancery/policy/gateway"
	"github.com/chancery-project/chancery/policy/policytest"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/sds/xds"
)

var httpChain = []string{envoy.HTTPCustom, envoy.HTTPExtAuthz, envoy.HTTPJWT, envoy.HTTPAudit, envoy.HTTPDeny, envoy.HTTPAllow}
var tcpChain = []string{envoy.TCPCustom, envoy.TCPExtAuthz, envoy.TCPAudit, envoy.TCPDeny, envoy.TCPAllow}

// model simulates a proxy that applies each filter separately, in random order.
type model struct {
	t      *testing.T
	draw   *rand.Rand
	server *Server
	w      *Workload
	chain  []string
	subs   map[string]*subscription
	has    map[string]*anypb.Any
	reject string   // name of a filter to NACK
	trail  []string // names of the filters applied so far
	delta  bool     // use the delta xDS protocol
	mute   string   // name of a filter that gets neither ACK nor NACK
}

func newModel(t *testing.T, draw *rand.Rand, chain []string) *model {
	t.Helper()
	m := &model{t: t, draw: draw, w: NewWorkload(nil), chain: chain, subs: map[string]*subscription{}, has: map[string]*anypb.Any{}}
	var err error
	m.server, err = New(Config{})
	must(t, err)
	for _, name := range chain {
		m.open(name)
	}
	return m
}

// open starts the stream of one filter.
func (m *model) open(name string) {
	sub := m.server.newSubscription(m.w, socket.Peer{PID: 7})
	m.w.join(sub)
	must(m.t, handler(context.Background(), sub, sub.Replace)([]string{name}))
	m.subs[name] = sub
}

// resubscribe requests a filter again, as a delta client does.
func (m *model) resubscribe(name string) {
	sub := m.subs[name]
	must(m.t, handler(context.Background(), sub, sub.HandleDelta)(&discoveryv3.DeltaDiscoveryRequest{ResourceNamesSubscribe: []string{name}}))
}

// send builds the response for a non-empty diff and returns its nonce.
func (m *model) send(sub *subscription, d xds.Diff) string {
	m.w.mu.Lock()
	defer m.w.mu.Unlock()
	return sub.Response(d, sub.itemOf).GetNonce()
}

// answer sends an ACK or, with a status, a NACK for one filter.
func (m *model) answer(name, nonce string, nack *rpcstatus.Status) {
	sub := m.subs[name]
	if m.delta {
		must(m.t, handler(context.Background(), sub, sub.HandleDelta)(&discoveryv3.DeltaDiscoveryRequest{ResponseNonce: nonce, ErrorDetail: nack}))
		return
	}
	r := &discoveryv3.DiscoveryRequest{ResourceNames: []string{name}, ResponseNonce: nonce, ErrorDetail: nack}
	must(m.t, handler(context.Background(), sub, sub.Handle)(r))
}

// enforce sets the policies and lets the proxy apply filters one at a time until none is pending. It calls look after
// each.
func (m *model) enforce(s *policy.Set, look func()) {
	m.t.Helper()
	_, err := m.w.Enforce(s)
	must(m.t, err)
	m.settle(look)
}

func (m *model) settle(look func()) {
	m.t.Helper()
	type flight struct {
		r     *resource
		nonce string
	}
	var flights []flight
	for {
		for _, i := range m.draw.Perm(len(m.chain)) { // each stream checks for updates
			sub := m.subs[m.chain[i]]
			now, _ := m.w.current()
			if d := m.server.compare(sub, now); len(d.Changed) > 0 {
				flights = append(flights, flight{d.Changed[0], m.send(sub, d)})
			}
		}
		if len(flights) == 0 {
			return
		}
		i := m.draw.IntN(len(flights))
		f := flights[i]
		flights = append(flights[:i], flights[i+1:]...)
		switch f.r.Name {
		case m.mute:
			continue
		case m.reject:
			m.answer(f.r.Name, f.nonce, status3("no"))
			continue
		}
		for name, config := range unpack(m.t, f.r.Packed) {
			m.has[name] = config
			m.trail = append(m.trail, name)
		}
		look()
		m.answer(f.r.Name, f.nonce, nil)
	}
}

// admits reports whether the proxy's current filters allow a query.
func (m *model) admits(q policytest.Query, now time.Time) bool {
	m.t.Helper()
	o := envoytest.Options{Wire: true, Now: now, TLS: q.PlainTLS}
	var r envoytest.Result
	var err error
	if m.chain[0] == envoy.HTTPCustom {
		var all []*hcmv3.HttpFilter
		for _, name := range m.chain {
			all = append(all, &hcmv3.HttpFilter{Name: name, ConfigType: &hcmv3.HttpFilter_TypedConfig{TypedConfig: m.has[name]}})
		}
		r, err = envoytest.HTTP(all, q.Query, o)
	} else {
		var all []*listenerv3.Filter
		for _, name := range m.chain {
			all = append(all, &listenerv3.Filter{Name: name, ConfigType: &listenerv3.Filter_TypedConfig{TypedConfig: m.has[name]}})
		}
		r, err = envoytest.TCP(all, q.Query, o)
	}
	must(m.t, err)
	return r.Outcome == policy.Allowed
}

// While a proxy moves between two policy sets, one filter at a time in any order, it allows nothing that both deny, and
// denies nothing that both allow.
func TestTransition(t *testing.T) {
	now := time.Now()
	tokens, err := policytest.NewTokens(now)
	must(t, err)
	seed := policytest.Seed(t)
	for _, c := range []policy.Capability{policy.HTTP, policy.TCP} {
		run := func(t *testing.T) {
			chain := httpChain
			if c == policy.TCP {
				chain = tcpChain
			}
			g := policytest.New(seed, c, tokens, 1)
			draw := rand.New(rand.NewPCG(seed, 1))
			var states, moved, wide, narrow int
			for range 150 {
				var cases [2]policytest.Case
				for i := range cases {
					cases[i], err = g.Composite(12)
					must(t, err)
					if moved%4 == i {
						g.RequireToken(cases[i])
					}
				}
				var queries []policytest.Query
				for _, c := range cases {
					for _, q := range c.Queries {
						for _, x := range []policy.External{policy.ExternalAllows, policy.ExternalDenies} {
							q.External = x
							queries = append(queries, q)
						}
					}
				}
				// When token validation starts or stops, the other set's rules may see claims that they were not
				// written for. And requests that match CUSTOM in both sets are denied while the provider changes.
				exact := len(cases[0].Set.Requests) == len(cases[1].Set.Requests) && !(providers(cases[0].Set) && providers(cases[1].Set))
				m := newModel(t, draw, chain)
				verdicts := func() []bool {
					out := make([]bool, len(queries))
					for i, q := range queries {
						out[i] = m.admits(q, now)
					}
					return out
				}
				m.enforce(cases[1].Set, func() {})
				after := verdicts()
				m.enforce(cases[0].Set, func() {})
				before := verdicts()
				m.trail = nil
				moved++
				m.enforce(cases[1].Set, func() {
					states++
					for i, v := range verdicts() {
						if v && !before[i] && !after[i] {
							wide++
							t.Errorf("case %d: after %v passes what does neither before nor after: %+v", moved, m.trail, queries[i])
						}
						if !v && before[i] && after[i] && exact {
							narrow++
							t.Errorf("case %d: after %v is denied what is neither before nor after: %+v", moved, m.trail, queries[i])
						}
					}
					if t.Failed() {
						t.Fatalf("case %d", moved)
					}
				})
				if got := verdicts(); fmt.Sprint(got) != fmt.Sprint(after) {
					t.Fatalf("case %d: it does not end with what it should", moved)
				}
			}
			t.Logf("%d transitions with %d states between; seed %d", moved, states, seed)
			if moved < 100 || states < 3*moved/2 {
				t.Errorf("too little was tried: %d transitions, %d states", moved, states)
			}
		}
		// On a real clock, slow evaluation would let a step time out.
		t.Run(string(c), func(t *testing.T) { synctest.Test(t, run) })
	}
}

// providers reports whether a set has a CUSTOM policy.
func providers(s *policy.Set) bool {
	return slices.ContainsFunc(s.Authorizations, func(a *policy.Authorization) bool { return a.Action == policy.Custom })
}

// TestTransitionOfDeny checks that when a DENY policy is replaced by an ALLOW policy, or the reverse, the new rule is
// added before the old one is removed.
func TestTransitionOfDeny(t *testing.T) {
	set := func(text string) *policy.Set { return setOf(1, text) }
	m := newModel(t, rand.New(rand.NewPCG(1, 1)), httpChain)
	m.enforce(set("DENY a"), func() {})
	var seen []string
	m.enforce(set("ALLOW b"), func() {
		seen = append(seen, strings.TrimSpace(fmt.Sprint(len(rulesOf(t, m.has[envoy.HTTPDeny])), len(rulesOf(t, m.has[envoy.HTTPAllow])))))
	})
	eq(t, "denials and what is allowed, state by state", strings.Join(seen, ", "), "1 1, 0 1")
	seen = nil
	m.enforce(set("DENY c"), func() {
		seen = append(seen, strings.TrimSpace(fmt.Sprint(len(rulesOf(t, m.has[envoy.HTTPDeny])), len(rulesOf(t, m.has[envoy.HTTPAllow])))))
	})
	eq(t, "and back", strings.Join(seen, ", "), "1 1, 1 0")
}

// TestTransitionOfRejected checks that a proxy that rejects the new ALLOW filter keeps its old DENY rules until it
// accepts a later update, and that its other filter chains are not blocked.
func TestTransitionOfRejected(t *testing.T) {
	for _, chain := range [][]string{httpChain, append(slices.Clone(httpChain), envoy.TCPDeny, envoy.TCPAllow, envoy.HTTPDeny+"@8080", envoy.HTTPAllow+"@8080")} {
		m := newModel(t, rand.New(rand.NewPCG(1, 1)), chain)
		rules := func() string {
			var all []string
			for _, name := range chain {
				if filter, _, _ := parse(name); filter == envoy.HTTPDeny || filter == envoy.HTTPAllow || filter == envoy.TCPDeny || filter == envoy.TCPAllow {
					all = append(all, fmt.Sprint(len(rulesOf(t, m.has[name]))))
				}
			}
			return strings.Join(all, " ")
		}
		want := func(what, http, others string) {
			t.Helper()
			if len(chain) > len(httpChain) {
				http += " " + others
			}
			eq(t, what, rules(), http)
		}
		whole := func() {
			if strings.HasPrefix(rules(), "0 0") {
				t.Errorf("nothing is denied")
			}
		}
		m.enforce(setOf(1, "DENY a"), func() {})
		want("at first", "1 0", "1 0 1 0")
		m.reject = envoy.HTTPAllow
		m.enforce(setOf(2, "ALLOW b"), whole)
		want("rejected", "1 0", "0 1 0 1")
		m.enforce(setOf(3, "ALLOW b", "DENY c"), whole)
		want("rejected again: what is denied newly is, and what was is still", "2 0", "1 1 1 1")
		m.enforce(setOf(4, "ALLOW d"), whole)
		want("and again", "1 0", "0 1 0 1")
		m.w.mu.Lock()
		p := m.subs[envoy.HTTPAllow].process
		e := m.subs[envoy.HTTPAllow].Names[envoy.HTTPAllow]
		if p.transition == nil || !p.transition.stalled || e.taken >= m.w.policies.number || e.rejected == "" {
			t.Errorf("the transition is %+v, of ALLOW is known %+v", p.transition, e)
		}
		m.w.mu.Unlock()
		m.reject = ""
		m.enforce(setOf(5, "ALLOW b"), whole)
		want("taken", "0 1", "0 1 0 1")
		if p.transition != nil || p.at != m.w.policies {
			t.Errorf("the process is left with %+v", p)
		}
	}
}

// A proxy that never acknowledges still gets the remaining steps, and blocks no other proxy. No state remains after it
// disconnects.
func TestTransitionEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nothing := func() {}
		for _, who := range []string{"is mute", "goes"} {
			m := newModel(t, rand.New(rand.NewPCG(1, 1)), httpChain)
			m.enforce(setOf(1, "DENY a"), nothing)
			m.mute = envoy.HTTPAllow
			m.enforce(setOf(2, "ALLOW b"), nothing)
			switch who {
			case "is mute":
				eq(t, who, len(rulesOf(t, m.has[envoy.HTTPDeny])), 1)
				m.enforce(setOf(3, "ALLOW c"), nothing) // queued behind the previous transition
				time.Sleep(2 * transitionTimeout)
				m.settle(nothing)
				time.Sleep(2 * transitionTimeout)
				m.settle(nothing)
			case "goes":
				m.w.leave(m.subs[envoy.HTTPAllow])
				delete(m.subs, envoy.HTTPAllow)
				m.chain = httpChain[:5]
				m.settle(nothing)
			}
			eq(t, who, len(rulesOf(t, m.has[envoy.HTTPDeny])), 0)
			for _, sub := range m.subs {
				if p := sub.process; p.transition != nil || p.waiting != 0 || p.at != m.w.policies {
					t.Errorf("%s: the process is left with %+v", who, p)
				}
				m.w.leave(sub)
			}
			eq(t, "processes", len(m.w.processes), 0)
			synctest.Wait()
		}
	})
}

// TestPassagesInTurn checks that the proxy is never left without rules when updates arrive during a transition, and
// that it ends up with the newest one.
func TestPassagesInTurn(t *testing.T) {
	synctest.Test(t, testPassagesInTurn)
}

func testPassagesInTurn(t *testing.T) {
	m := newModel(t, rand.New(rand.NewPCG(1, 1)), httpChain)
	m.enforce(setOf(1, "DENY a"), func() {})
	n := uint64(2)
	m.enforce(setOf(n, "ALLOW b"), func() {
		if n < 6 {
			n++
			_, err := m.w.Enforce(setOf(n, []string{"DENY x", "ALLOW y"}[n%2]))
			must(t, err)
		}
		if len(rulesOf(t, m.has[envoy.HTTPDeny]))+len(rulesOf(t, m.has[envoy.HTTPAllow])) == 0 {
			t.Errorf("after %d changes nothing is denied", n)
		}
	})
	eq(t, "changes", n, 6)
	eq(t, "denials", len(rulesOf(t, m.has[envoy.HTTPDeny])), 1)
	eq(t, "what is allowed", len(rulesOf(t, m.has[envoy.HTTPAllow])), 0)
	time.Sleep(2 * stateDelay)
	synctest.Wait()
	m.w.mu.Lock()
	defer m.w.mu.Unlock()
	for name, sub := range m.subs {
		eq(t, "what the state says of "+name, sub.Names[name].taken, m.w.policies.number)
	}
}

// TestSameVersionAgain checks that when the policies change from A to B and back to A, the proxy is not reported as up
// to date until it acknowledges the last response.
func TestSameVersionAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newModel(t, rand.New(rand.NewPCG(1, 1)), httpChain)
		nothing := func() {}
		m.enforce(setOf(1, "DENY a"), nothing)
		var nonces []string
		send := func(texts ...string) {
			m.mute = envoy.HTTPDeny
			_, err := m.w.Enforce(setOf(2, texts...))
			must(t, err)
			for i := range 4 { // run through all steps by letting them time out
				for _, name := range httpChain {
					now, _ := m.w.current()
					d := m.server.compare(m.subs[name], now)
					if len(d.Changed) == 0 {
						continue
					}
					nonce := m.send(m.subs[name], d)
					if name != envoy.HTTPDeny {
						m.answer(name, nonce, nil)
						continue
					}
					nonces = append(nonces, nonce)
				}
				if i > 1 {
					time.Sleep(transitionTimeout)
					synctest.Wait()
				}
			}
		}
		state := func() uint64 {
			time.Sleep(2 * stateDelay)
			synctest.Wait()
			s, _ := m.w.State()
			return s.Taken
		}
		send("DENY b")
		send("DENY a")
		if len(nonces) < 2 {
			t.Fatalf("responses: %v", nonces)
		}
		eq(t, "taken, while two responses are without an answer", state(), 1)
		m.answer(envoy.HTTPDeny, nonces[0], nil)
		if got := state(); got > 2 {
			t.Errorf("taken is %d after the answer to the first of them", got)
		}
		m.answer(envoy.HTTPDeny, nonces[len(nonces)-1], nil)
		eq(t, "taken in the end", state(), m.w.policies.number)
		for _, sub := range m.subs {
			m.w.leave(sub)
		}
		time.Sleep(time.Second)
	})
}

// TestTransitionWaitsForNames checks that a transition still waits for a filter that the proxy resubscribes to midway,
// because the proxy keeps using the old version.
func TestTransitionWaitsForNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newModel(t, rand.New(rand.NewPCG(1, 1)), httpChain)
		nothing := func() {}
		m.enforce(setOf(1, "DENY a"), nothing)
		m.mute = envoy.HTTPAllow
		m.enforce(setOf(2, "ALLOW b"), nothing)
		m.resubscribe(envoy.HTTPAllow)
		m.settle(nothing)
		eq(t, "denials while ALLOW is not there", len(rulesOf(t, m.has[envoy.HTTPDeny])), 1)
		m.mute = ""
		m.resubscribe(envoy.HTTPAllow)
		m.settle(nothing)
		eq(t, "denials at the end", len(rulesOf(t, m.has[envoy.HTTPDeny])), 0)
		eq(t, "what is allowed at the end", len(rulesOf(t, m.has[envoy.HTTPAllow])), 1)
		for _, sub := range m.subs {
			m.w.leave(sub)
		}
		time.Sleep(time.Second)
	})
}

// TestTransitionOfTokens checks that all requests are temporarily denied when a transition both enables JWT
// verification and changes rules that read claims.
func TestTransitionOfTokens(t *testing.T) {
	reads := func(generation uint64, action string) *policy.Set {
		s := setOf(generation, action+" a")
		s.Authorizations[0].Rules[0].From[0][0].Field = policy.FieldRequestPrincipal
		return s
	}
	m := newModel(t, rand.New(rand.NewPCG(1, 1)), httpChain)
	m.enforce(reads(1, "DENY"), func() {})
	next := reads(2, "ALLOW")
	next.Requests = []*policy.RequestAuthentication{{Rules: []policy.JWTRule{{}}}}
	jwt := m.has[envoy.HTTPJWT]
	m.enforce(next, func() {
		seen := rulesOf(t, m.has[envoy.HTTPDeny])
		if jwt != nil && m.has[envoy.HTTPJWT] != jwt {
			if jwt = nil; !seen["between-two-sets"] {
				t.Errorf("tokens are looked at, and the denials are %v", seen)
			}
		}
	})
	eq(t, "the new filter of tokens was taken", jwt == nil, true)
	eq(t, "denials in the end", len(rulesOf(t, m.has[envoy.HTTPDeny])), 0)
}

// A gateway's denials match the decoded path, so the decoder must be there for as long as any of them is.
func TestTheDecoderOutlastsTheRulesThatNeedIt(t *testing.T) {
	filters := func(action string) map[string]*resource {
		s := setOf(1, action+" a")
		s.Workload.Labels = map[string]string{gateway.ProxiesLabel: "0"}
		s.Authorizations[0].Rules[0].To = []policy.Clause{{
			{Field: policy.FieldPath, Values: []policy.Value{policy.StringValue("/a")}},
		}}
		e, err := policy.NewEffective(s)
		must(t, err)
		all, err := (&policies{effective: e}).chain(scope{})
		must(t, err)
		return all
	}
	eq(t, "the step that adds it", newPlan(chain{}, filters("ALLOW"), filters("DENY")).steps[envoy.HTTPDecode], first)
	eq(t, "the step that removes it", newPlan(chain{}, filters("DENY"), filters("ALLOW")).steps[envoy.HTTPDecode], last)
}

func rulesOf(t *testing.T, a *anypb.Any) map[string]bool {
	t.Helper()
	out := map[string]bool{}
	m, err := a.UnmarshalNew()
	must(t, err)
	for name := range m.(rbacFilter).GetRules().GetPolicies() {
		out[name] = true
	}
	return out
}

type rbacFilter interface{ GetRules() *rbacv3.RBAC }

func status3(words string) *rpcstatus.Status { return &rpcstatus.Status{Code: 3, Message: words} }

// An admin replaces an ALLOW policy that requires a token by presence: REQUIRED, or the reverse.
func TestATokenStaysRequiredWhileItsRequirementMoves(t *testing.T) {
	withRule := func(s *policy.Set, required bool) *policy.Set {
		s.Requests = []*policy.RequestAuthentication{{Rules: []policy.JWTRule{{Issuer: "a", Required: required}}}}
		return s
	}
	byAllow := withRule(parseSet("ALLOW requestPrincipal=*"), false)
	byPresence := withRule(parseSet(), true)
	noToken := policytest.Query{Query: policy.Query{Capability: policy.HTTP, Request: &policy.Request{Method: "GET", Path: "/"}}}
	synctest.Test(t, func(t *testing.T) {
		m := newModel(t, rand.New(rand.NewPCG(1, 1)), httpChain)
		m.enforce(byAllow, func() {})
		for range 10 { // the proxy takes the filters of a step in random order
			for _, next := range []*policy.Set{byPresence, byAllow} {
				m.trail = nil
				m.enforce(next, func() {
					if m.admits(noToken, time.Now()) {
						t.Fatalf("a request without a token passes after %v", m.trail)
					}
				})
			}
		}
	})
}

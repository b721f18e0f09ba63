package ecds

import (
	"errors"
	"maps"
	"strings"
	"sync"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/sds/consumers"
)

// Envoy applies each filter's update separately, so between two updates it enforces neither the old policies nor the
// new ones. If a DENY becomes an ALLOW, a request that both sets deny could briefly pass. A transition therefore has
// three steps, each started once the previous one is acknowledged. At no point does the proxy allow what both sets
// deny, or deny what both allow.
//
//	first   Tighten. The deny filter denies what either set denies, requests that either set's CUSTOM policies
//	        match are denied, CUSTOM or JWT filters that were no-ops are enabled, and tokens become required.
//	middle  Changes with no stricter intermediate form: ALLOW, the CUSTOM provider, and changed JWT rules. The rules
//	        of one set may then see claims from the other set's tokens.
//	last    Loosen. The deny and CUSTOM filters take their new form, unused CUSTOM or JWT filters become no-ops,
//	        and tokens become optional.
//
// If the proxy rejects a filter, its chain goes no further: the old rules stay in effect, with the added denials.
//
// A change to only one of CUSTOM, JWT, DENY and ALLOW takes a single step, unless it replaces both the CUSTOM rules and
// their provider.

// step is one of the three steps above.
type step int

const (
	first step = iota
	middle
	last
)

// transitionTimeout limits all steps of a transition together. After it, the remaining updates are sent at once, so
// that a proxy cannot block new policies.
const transitionTimeout = time.Second

// process is a proxy with all its streams; Envoy opens one per filter. It is guarded by the workload's lock.
type process struct {
	streams    map[*subscription]struct{}
	at         *policies   // the set that the proxy has or was sent; nil until there is one
	transition *transition // from that set to a newer one; nil if none is in progress
	waiting    int         // entries whose answer the current step waits for
}

// transition takes a process from one policy set to another.
type transition struct {
	from, to *policies
	step     step
	plans    map[chain]plan
	timeout  *time.Timer

	held    map[chain]step // the step at which a rejected filter has stopped each chain
	stalled bool           // no step remains, but some chains are held
}

// chain identifies a filter chain.
type chain struct {
	tcp bool
	in  scope
}

// plan gives the step in which each filter of a chain is replaced. The default is the first step.
type plan struct {
	steps   map[string]step
	between map[string]*resource // a filter's intermediate form before its step; default: the old filter
}

// noopFilters returns the filters that do nothing.
var noopFilters = sync.OnceValue(func() map[string]*corev3.TypedExtensionConfig {
	all, err := envoy.Idle().Served()
	if err != nil {
		panic("rbac: " + err.Error()) // the input is constant
	}
	return all
})

// join registers a stream with the workload. leave unregisters it.
func (w *Workload) join(sub *subscription) {
	w.mu.Lock()
	defer w.mu.Unlock()
	id := consumers.ProcessOf(sub.peer)
	if w.processes[id] == nil {
		w.processes[id] = &process{streams: map[*subscription]struct{}{}, at: w.policies}
	}
	sub.process = w.processes[id]
	sub.process.streams[sub] = struct{}{}
}

func (w *Workload) leave(sub *subscription) {
	w.mu.Lock()
	defer w.mu.Unlock()
	p := sub.process
	sub.Clear()
	delete(p.streams, sub)
	if len(p.streams) == 0 {
		delete(w.processes, consumers.ProcessOf(sub.peer))
		if p.transition != nil {
			p.transition.timeout.Stop()
		}
	} else {
		w.advance(p)
	}
	w.scheduleStateUpdate()
}

// startTransition starts moving a process to the latest policies, unless a transition is in progress. mu is held.
func (w *Workload) startTransition(p *process) {
	switch {
	case p.transition != nil && p.transition.stalled:
		p.at = p.transition.left()
		p.transition = nil
	case p.transition != nil || p.at == w.policies:
		return
	case p.at == nil || p.at.effective == nil: // each deny-all filter denies by itself, so order does not matter
		p.at = w.policies
		return
	}
	g := &transition{from: p.at, to: w.policies, plans: map[chain]plan{}, held: map[chain]step{}}
	g.timeout = time.AfterFunc(transitionTimeout, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		if p.transition == g {
			w.logger.Warn(
				"proxy did not acknowledge a policy transition in time; sending all remaining filter updates at once",
				"waited", transitionTimeout.String(), "filters", p.waiting)
			w.finishTransition(p)
			w.wake()
		}
	})
	p.transition = g
	w.await(p)
	w.advance(p)
}

// finishTransition completes a transition and starts the next one. Chains that a rejected filter has stopped stay at
// their step until the policies change. mu is held.
func (w *Workload) finishTransition(p *process) {
	g := p.transition
	g.timeout.Stop()
	g.hold(p)
	if len(g.held) > 0 {
		g.step = last
		g.stalled = true
	} else {
		p.at = g.to
		p.transition = nil
	}
	w.await(p)
	if g.to != w.policies {
		w.startTransition(p)
		w.wake()
	}
}

// hold stops the chains in which the proxy rejected an update to a filter that it already had. A filter that it never
// had rejects all traffic anyway.
func (g *transition) hold(p *process) {
	for sub := range p.streams {
		for name, e := range sub.Names {
			if e.unknown || e.rejected == "" || !e.everAcked {
				continue
			}
			c := chainOf(name)
			r, set, err := g.resourceOf(name)
			// Stop the chain only if the rejected version is the one that this transition has sent. Otherwise the proxy
			// already has the rejected version, as far as is known.
			if err == nil && set != g.from && r.Version == e.Sent.Version && g.at(c) < last {
				g.held[c] = g.at(c)
			}
		}
	}
}

// at returns the step that a chain has reached.
func (g *transition) at(c chain) step {
	if s, ok := g.held[c]; ok {
		return s
	}
	return g.step
}

// left returns what a proxy has after a stalled transition: the new policies, except for the held chains, which count
// as unchanged.
func (g *transition) left() *policies {
	g.to.mu.Lock()
	p := &policies{number: g.from.number, effective: g.to.effective, scopes: maps.Clone(g.to.scopes)}
	g.to.mu.Unlock()
	for c := range g.held {
		from, err := g.from.chain(c.in)
		if all := maps.Clone(p.scopes[c.in]); all != nil && err == nil {
			for filter, r := range from {
				if isTCP(filter) == c.tcp {
					all[filter] = r
				}
			}
			p.scopes[c.in] = all
		}
	}
	return p
}

func isTCP(filter string) bool { return strings.HasPrefix(filter, "chancery.tcp.") }

func chainOf(name string) chain {
	filter, in, _ := parse(name)
	return chain{isTCP(filter), in}
}

// advance takes a transition as far as the proxy's answers allow. mu is held.
func (w *Workload) advance(p *process) {
	pending := false
	for p.transition != nil && p.waiting == 0 && !p.transition.stalled {
		if p.transition.step == last {
			w.finishTransition(p) // may start and advance the next transition
			break
		}
		p.transition.hold(p)
		p.transition.step++
		pending = w.await(p) || pending
	}
	if pending { // avoid needless wakeups: a change to one filter is sent entirely in the first step
		w.wake()
	}
}

// await records which answers the current step needs, and reports whether there is anything to send. mu is held.
func (w *Workload) await(p *process) (pending bool) {
	p.waiting = 0
	for sub := range p.streams {
		for name, e := range sub.Names {
			e.awaited = ""
			if p.transition == nil || e.unknown {
				continue
			}
			r, _, err := p.transition.resourceOf(name)
			if err != nil {
				pending = true // the stream logs the error
				continue
			}
			unsent := e.Sent == nil || r.Version != e.Sent.Version
			pending = pending || unsent
			if unsent || (!e.has(r.Version) && e.rejected == "") {
				e.awaited = r.Version
				p.waiting++
			}
		}
	}
	return pending
}

// answered records an ACK or NACK of a version. The caller holds the lock and then calls advance.
func (sub *subscription) answered(e *entry, version string) {
	if e.awaited == version && version != "" {
		e.awaited = ""
		sub.process.waiting--
	}
}

// resolve returns the resource that a stream should have for a valid name, and the policy set that it belongs to. The
// set is nil for an intermediate form. The lock is held.
func (sub *subscription) resolve(name string, latest *policies) (*resource, *policies, error) {
	switch p := sub.process; {
	case p != nil && p.transition != nil:
		return p.transition.resourceOf(name)
	case p != nil:
		latest = p.at
	}
	r, err := latest.resourceOf(name)
	return r, latest, err
}

// resourceOf returns the version of a filter that the proxy should have at its chain's current step, and the policy set
// that this version belongs to. The set is nil for an intermediate form.
func (g *transition) resourceOf(name string) (*resource, *policies, error) {
	to, err := g.to.resourceOf(name)
	if err != nil {
		return to, g.to, err
	}
	filter, in, _ := parse(name)
	from, err := g.from.get(filter, in)
	if err != nil {
		return to, g.to, nil
	}
	c := chain{isTCP(filter), in}
	plan := g.plan(c)
	between := plan.between[filter]
	switch {
	case g.at(c) >= plan.steps[filter]: // the filter's step has come
	case between != nil && between.Version != to.Version:
		return between, nil, nil
	case between == nil && from.Version != to.Version:
		return from, g.from, nil
	}
	return to, g.to, nil
}

// plan returns the plan for a chain.
func (g *transition) plan(c chain) plan {
	if p, ok := g.plans[c]; ok {
		return p
	}
	p := plan{}
	if from, err := g.from.chain(c.in); err == nil {
		if to, err := g.to.chain(c.in); err == nil {
			p = newPlan(c, from, to)
		}
	}
	g.plans[c] = p
	return p
}

// newPlan plans a chain's transition, given all filters of its scope before and after.
func newPlan(c chain, from, to map[string]*resource) plan {
	custom := envoy.HTTPCustom
	extAuthz := envoy.HTTPExtAuthz
	jwt := envoy.HTTPJWT
	deny := envoy.HTTPDeny
	allow := envoy.HTTPAllow
	if c.tcp {
		custom = envoy.TCPCustom
		extAuthz = envoy.TCPExtAuthz
		jwt = ""
		deny = envoy.TCPDeny
		allow = envoy.TCPAllow
	}
	changed := func(filter string) bool { return filter != "" && from[filter].Version != to[filter].Version }
	p := plan{map[string]step{}, map[string]*resource{}}
	// changes counts the parts that change. With fewer than two, a single step is safe.
	changes := 0
	merge := map[string]func(before, after *anypb.Any) (*anypb.Any, error){} // builds each intermediate form
	if changed(custom) || changed(extAuthz) {
		s := appears(from[custom], to[custom], c.in)
		p.steps[custom] = s
		p.steps[extAuthz] = s
		changes++
		if s == middle {
			p.steps[custom] = last
			merge[custom] = envoy.DenyBoth
			if changed(custom) && changed(extAuthz) {
				changes++
			}
		}
	}
	if changed(allow) {
		p.steps[allow] = middle
		changes++
	}
	if changed(deny) {
		p.steps[deny] = last
		merge[deny] = envoy.DenyBoth
		changes++
	}
	if changed(jwt) {
		p.steps[jwt] = appears(from[jwt], to[jwt], c.in)
		oldRulesSeeTokens := p.steps[jwt] == first && readsTokens(from)
		newRulesSeeTokens := p.steps[jwt] == last && readsTokens(to)
		changes++
		if oldRulesSeeTokens || newRulesSeeTokens {
			// The rules of the set that verifies no tokens would start to match the other set's tokens. The only safe
			// intermediate form denies everything.
			p.steps[jwt] = middle
			p.steps[deny] = last
			merge[deny] = envoy.DenyAll
		} else if required := requiresToken(to[jwt]); required != requiresToken(from[jwt]) {
			// The requirement may move between this filter and an ALLOW policy, so one of the two must always have it.
			p.steps[jwt] = last
			if required {
				p.steps[jwt] = first
			}
		}
	}
	if decode := envoy.HTTPDecode; !c.tcp && changed(decode) {
		p.steps[decode] = appears(from[decode], to[decode], c.in)
		changes++
	}
	if changes < 2 {
		return plan{}
	}
	if c.tcp {
		p.steps[envoy.PrecheckAllow] = middle
		p.steps[envoy.PrecheckDeny] = last
		if changed(envoy.PrecheckDeny) {
			merge[envoy.PrecheckDeny] = envoy.DenyBoth
		}
	}
	for filter, f := range merge {
		p.between[filter] = between(filter, c.in, from[filter], to[filter], f)
	}
	return p
}

// readsTokens reports whether a set's rules use JWT claims.
func readsTokens(all map[string]*resource) bool {
	return envoy.ReadsTokens(all[envoy.HTTPDeny].Packed.GetValue()) ||
		envoy.ReadsTokens(all[envoy.HTTPAllow].Packed.GetValue())
}

// requiresToken reports whether a JWT filter rejects requests without a token.
func requiresToken(filter *resource) bool {
	var config corev3.TypedExtensionConfig
	return proto.Unmarshal(filter.Packed.GetValue(), &config) == nil && envoy.RequiresToken(config.GetTypedConfig())
}

// appears returns the step in which a filter is replaced: first if it was a no-op, last if it becomes one, otherwise
// middle.
func appears(from, to *resource, in scope) step {
	filter, _, _ := parse(from.Name)
	nothing, err := pack(filter, in, noopFilters()[filter])
	switch {
	case err != nil:
	case from.Version == nothing.Version:
		return first
	case to.Version == nothing.Version:
		return last
	}
	return middle
}

// between merges two versions of a filter with f. If that fails, the result denies everything.
func between(
	filter string, in scope, from, to *resource, f func(before, after *anypb.Any) (*anypb.Any, error),
) *resource {
	var before, after corev3.TypedExtensionConfig
	var merged *anypb.Any
	var r *resource
	err := errors.Join(proto.Unmarshal(from.Packed.GetValue(), &before), proto.Unmarshal(to.Packed.GetValue(), &after))
	if err == nil {
		merged, err = f(before.GetTypedConfig(), after.GetTypedConfig())
	}
	if err == nil {
		r, err = pack(filter, in, &corev3.TypedExtensionConfig{TypedConfig: merged})
	}
	if err != nil {
		r, _ = deny(filter, in)
	}
	return r
}

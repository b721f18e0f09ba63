package rbac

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

// This file brings a proxy from one set of policies to the next. A proxy takes each filter by itself, so that between two of them it enforces neither
// what was nor what is to be: a DENY that became an ALLOW would let pass for a moment what neither lets pass. So it is led over in three steps, each
// begun when the one before was acknowledged, and at no moment lets pass what both sets deny, nor denies what both let pass:
//
//	first   what denies more than before: the filter of denials denies what either set denies; what the CUSTOM of either asks about is denied; CUSTOM
//	        or tokens that were not looked at before are
//	middle  what has no such form: ALLOW, the provider of CUSTOM; tokens that are looked at otherwise than before (rules of one set may see claims of
//	        the other's tokens then)
//	last    what denies less than before: the filter of denials denies what the new set does; the new CUSTOM is asked about; CUSTOM or tokens that are
//	        not looked at any more go
//
// A chain of which a filter is rejected goes no further: what was before is still enforced, with what denies more than that.
//
// Where a change is about one filter, or CUSTOM that was not there before, or tokens, DENY or ALLOW alone, the three are one.

type step int

const (
	first step = iota
	middle
	last
)

// stepPatience is how long a proxy is waited for in all steps together. After that it is told the rest at once: it must not hold off what is new.
const stepPatience = time.Second

// process is one that enforces policies, by all its streams: a proxy has one for each filter. Its fields are guarded by the workload's lock.
type process struct {
	streams map[*subscription]struct{}
	at      *policies // that it has, or was told of; nil while nothing is known
	passage *passage  // from these to newer ones; nil: there are none
	waiting int       // entries whose answer the step waits for
}

// passage is the way from some policies to others.
type passage struct {
	from, to *policies
	step     step
	plans    map[chain]plan
	patience *time.Timer

	held  map[chain]step // chains of which a filter was rejected go no further: what they had is still enforced
	rests bool           // all that can be done is done, and some are held
}

// chain is where filters stand in a row.
type chain struct {
	tcp  bool
	port uint16
}

// plan says in which step each filter of a chain becomes the new one. One that is not named does in the first.
type plan struct {
	steps   map[string]step
	between map[string]*resource // what a filter is before its step; none: what it was
}

// idles are the filters that do nothing.
var idles = sync.OnceValue(func() map[string]*corev3.TypedExtensionConfig {
	all, err := envoy.Idle().ECDS()
	if err != nil {
		panic("rbac: " + err.Error()) // a constant that cannot be written
	}
	return all
})

// join has a workload know a stream, leave forget it.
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
		if p.passage != nil {
			p.passage.patience.Stop()
		}
	} else {
		w.follow(p)
	}
	w.look()
}

// lead begins to bring a process to the newest policies, unless it is on its way to others, which ends first. mu is held.
func (w *Workload) lead(p *process) {
	switch {
	case p.passage != nil && p.passage.rests:
		p.at, p.passage = p.passage.left(), nil
	case p.passage != nil || p.at == w.policies:
		return
	case p.at == nil || p.at.effective == nil: // what stands for "nothing is known" denies by each filter alone
		p.at = w.policies
		return
	}
	g := &passage{from: p.at, to: w.policies, plans: map[chain]plan{}, held: map[chain]step{}}
	g.patience = time.AfterFunc(stepPatience, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		if p.passage == g {
			w.logger.Warn(
				"proxy did not acknowledge a policy transition in time; sending all remaining filter updates at once",
				"waited", stepPatience.String(), "filters", p.waiting)
			w.arrive(p)
			w.wake()
		}
	})
	p.passage = g
	w.await(p)
	w.follow(p)
}

// arrive ends a passage, and begins the next one. What is held stays so until there are other policies. mu is held.
func (w *Workload) arrive(p *process) {
	g := p.passage
	g.patience.Stop()
	if g.hold(p); len(g.held) > 0 {
		g.step, g.rests = last, true
	} else {
		p.at, p.passage = g.to, nil
	}
	if w.await(p); g.to != w.policies {
		w.lead(p)
		w.wake()
	}
}

// hold stops the chains in which the proxy has rejected a filter in place of one that it had before. One that it never had refuses all that comes.
func (g *passage) hold(p *process) {
	for sub := range p.streams {
		for name, e := range sub.Names {
			if e.unknown || e.rejected == "" || !e.some {
				continue
			}
			c := chainOf(name)
			r, of, err := g.resourceOf(name)
			if err == nil && of != g.from && r.Version == e.Sent.Version && g.at(c) < last { // else it has what it rejects, as far as is known
				g.held[c] = g.at(c)
			}
		}
	}
}

// at is the step that a chain has come to.
func (g *passage) at(c chain) step {
	if s, ok := g.held[c]; ok {
		return s
	}
	return g.step
}

// left is what a proxy has after a passage that rests: the new policies but for the chains that are held, of which it counts as having what it had.
func (g *passage) left() *policies {
	g.to.mu.Lock()
	p := &policies{number: g.from.number, effective: g.to.effective, ports: maps.Clone(g.to.ports)}
	g.to.mu.Unlock()
	for c := range g.held {
		from, err := g.from.chain(c.port)
		if all := maps.Clone(p.ports[c.port]); all != nil && err == nil {
			for filter, r := range from {
				if isTCP(filter) == c.tcp {
					all[filter] = r
				}
			}
			p.ports[c.port] = all
		}
	}
	return p
}

func isTCP(filter string) bool { return strings.HasPrefix(filter, "chancery.tcp.") }

func chainOf(name string) chain {
	filter, port, _ := parse(name)
	return chain{isTCP(filter), port}
}

// follow takes a passage as far as the proxy's answers allow. mu is held.
func (w *Workload) follow(p *process) {
	news := false
	for p.passage != nil && p.waiting == 0 && !p.passage.rests {
		if p.passage.step == last {
			w.arrive(p) // which may begin the next one, and follow it
			break
		}
		p.passage.hold(p)
		p.passage.step++
		news = w.await(p) || news
	}
	if news { // else nobody is woken for nothing: a change of one filter is all told in the first step
		w.wake()
	}
}

// await notes which answers a step needs, and says whether there is anything to send for it. mu is held.
func (w *Workload) await(p *process) (news bool) {
	p.waiting = 0
	for sub := range p.streams {
		for name, e := range sub.Names {
			e.awaited = ""
			if p.passage == nil || e.unknown {
				continue
			}
			r, _, err := p.passage.resourceOf(name)
			if err != nil {
				news = true // the stream says so
				continue
			}
			unsent := e.Sent == nil || r.Version != e.Sent.Version
			if news = news || unsent; unsent || !e.has(r.Version) && e.rejected == "" {
				e.awaited = r.Version
				p.waiting++
			}
		}
	}
	return news
}

// answered notes that a proxy has taken or rejected a version of an entry. follow is called after it. The lock is held.
func (sub *subscription) answered(e *entry, version string) {
	if e.awaited == version && version != "" {
		e.awaited = ""
		sub.process.waiting--
	}
}

// holds returns what a name of ours holds for a stream, and the policies of which that is so; nil if it is in between two. The lock is held.
func (sub *subscription) holds(name string, now *policies) (*resource, *policies, error) {
	switch p := sub.process; {
	case p != nil && p.passage != nil:
		return p.passage.resourceOf(name)
	case p != nil:
		now = p.at
	}
	r, err := now.resourceOf(name)
	return r, now, err
}

// resourceOf returns what a name holds in the passage's step, and the policies of which that is so; nil if it is so of neither.
func (g *passage) resourceOf(name string) (*resource, *policies, error) {
	to, err := g.to.resourceOf(name)
	if err != nil {
		return to, g.to, err
	}
	filter, port, _ := parse(name)
	from, err := g.from.get(filter, port)
	if err != nil {
		return to, g.to, nil
	}
	c := chain{isTCP(filter), port}
	plan := g.plan(c)
	between := plan.between[filter]
	switch {
	case g.at(c) >= plan.steps[filter]:
	case between != nil && between.Version != to.Version:
		return between, nil, nil
	case between == nil && from.Version != to.Version:
		return from, g.from, nil
	}
	return to, g.to, nil
}

// plan says how a chain changes.
func (g *passage) plan(c chain) plan {
	if p, ok := g.plans[c]; ok {
		return p
	}
	p := plan{}
	if from, err := g.from.chain(c.port); err == nil {
		if to, err := g.to.chain(c.port); err == nil {
			p = newPlan(c, from, to)
		}
	}
	g.plans[c] = p
	return p
}

// newPlan takes what all filters of a port are before and after.
func newPlan(c chain, from, to map[string]*resource) plan {
	custom, ask, jwt, deny, allow := envoy.HTTPCustom, envoy.HTTPExtAuthz, envoy.HTTPJWT, envoy.HTTPDeny, envoy.HTTPAllow
	if c.tcp {
		custom, ask, jwt, deny, allow = envoy.TCPCustom, envoy.TCPExtAuthz, "", envoy.TCPDeny, envoy.TCPAllow
	}
	changed := func(filter string) bool { return filter != "" && from[filter].Version != to[filter].Version }
	p, changes := plan{map[string]step{}, map[string]*resource{}}, 0
	merge := map[string]func(before, after *anypb.Any) (*anypb.Any, error){}
	if changed(custom) || changed(ask) {
		s := appears(from[custom], to[custom], c.port)
		p.steps[custom], p.steps[ask] = s, s
		if changes++; s == middle {
			p.steps[custom], merge[custom] = last, envoy.DenyBoth
			if changed(custom) && changed(ask) {
				changes++
			}
		}
	}
	if changed(allow) {
		p.steps[allow] = middle
		changes++
	}
	if changed(deny) {
		p.steps[deny], merge[deny] = last, envoy.DenyBoth
		changes++
	}
	if changed(jwt) {
		p.steps[jwt] = appears(from[jwt], to[jwt], c.port)
		if changes++; p.steps[jwt] == first && readsTokens(from) || p.steps[jwt] == last && readsTokens(to) {
			// Rules of the set that verifies no tokens would match for the first time with those of the other. There is nothing better than to deny everything.
			p.steps[jwt] = middle
			p.steps[deny], merge[deny] = last, envoy.DenyAll
		}
	}
	if changes < 2 {
		return plan{}
	}
	for filter, f := range merge {
		p.between[filter] = between(filter, c.port, from[filter], to[filter], f)
	}
	return p
}

// readsTokens says whether a set's rules look at tokens.
func readsTokens(all map[string]*resource) bool {
	return envoy.ReadsTokens(all[envoy.HTTPDeny].Packed.GetValue()) || envoy.ReadsTokens(all[envoy.HTTPAllow].Packed.GetValue())
}

// appears says in which step a filter becomes the new one that either does something or nothing.
func appears(from, to *resource, port uint16) step {
	filter, _, _ := strings.Cut(from.Name, "@")
	nothing, err := pack(filter, port, idles()[filter])
	switch {
	case err != nil:
	case from.Version == nothing.Version:
		return first
	case to.Version == nothing.Version:
		return last
	}
	return middle
}

// between makes a filter of two. If that cannot be it denies everything, as where nothing is known.
func between(filter string, port uint16, from, to *resource, f func(before, after *anypb.Any) (*anypb.Any, error)) *resource {
	r, err := func() (*resource, error) {
		before, after := new(corev3.TypedExtensionConfig), new(corev3.TypedExtensionConfig)
		if err := errors.Join(proto.Unmarshal(from.Packed.GetValue(), before), proto.Unmarshal(to.Packed.GetValue(), after)); err != nil {
			return nil, err
		}
		config, err := f(before.GetTypedConfig(), after.GetTypedConfig())
		if err != nil {
			return nil, err
		}
		return pack(filter, port, &corev3.TypedExtensionConfig{TypedConfig: config})
	}()
	if err != nil {
		r, _ = deny(filter, port)
	}
	return r
}

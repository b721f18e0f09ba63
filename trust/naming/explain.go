package naming

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/trust"
)

// maxReasons limits the reasons listed for one identity; further ones are only counted.
const maxReasons = 20

// Reasons explains why an identity may serve a service.
type Reasons struct {
	ID      trust.ID
	Because []string  // each names an object and the relevant part; sorted
	More    int       // beyond maxReasons
	Until   time.Time // when its grace period expires; zero if it has a source
}

// Explanation describes a service's identities and their sources.
type Explanation struct {
	Service    string
	Standing   trust.NamingStanding
	Identities []Reasons
	Problems   []string // of objects that refer to it; at most maxProblems
}

// Why explains a service.
func (e *Engine) Why(service string) Explanation {
	_, standing := e.config.Naming.Lookup(service)
	out := Explanation{Service: service, Standing: standing}
	e.mu.Lock()
	defer e.mu.Unlock()
	s := e.services[service]
	if s == nil {
		return out
	}
	w := why{engine: e, byID: map[trust.ID]*Reasons{}}
	for _, src := range s.sources {
		if slices.Contains(src.targets, s) && src.live {
			w.source(src)
		}
		w.problems(src)
	}
	for _, l := range s.leaving {
		w.because(l.id, "no longer listed by any source").Until = l.until
	}
	w.aliases()
	out.Problems = w.wrong
	if _, cut := s.identities(); cut {
		out.Problems = append([]string{fmt.Sprintf("more than %d identities; the rest are not authorized to serve it",
			maxListed)}, out.Problems...)
	}
	if standing != trust.NamingKnown {
		return out
	}
	for _, id := range s.list {
		if r := w.byID[id]; r != nil {
			slices.Sort(r.Because)
			out.Identities = append(out.Identities, *r)
		}
	}
	return out
}

// Saying finds the objects and rules that explicitly list an identity of trust domain d. It returns the sorted titles
// of at most most of them, one such identity for each, and the number of all.
func (e *Engine) Saying(d trust.Domain, most int) (objects []string, ids []trust.ID, all int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	found := map[string]trust.ID{}
	for _, s := range e.services {
		for _, src := range s.sources {
			if i := slices.IndexFunc(src.qualified, func(id trust.ID) bool { return id.Domain() == d }); i >= 0 {
				found[src.title()] = src.qualified[i]
			}
		}
	}
	for _, title := range slices.Sorted(maps.Keys(found))[:min(most, len(found))] {
		objects = append(objects, title)
		ids = append(ids, found[title])
	}
	return objects, ids, len(found)
}

// Pods returns up to most pods that have not terminated, unordered and without UIDs.
func (c *Cluster) Pods(most int) (all []Pod) {
	c.engine.mu.Lock()
	defer c.engine.mu.Unlock()
	for _, sp := range c.spaces {
		for p := range sp.pods.All() {
			if len(all) == most {
				return all
			}
			if p.class != nil {
				all = append(all, Pod{Namespace: sp.name, Name: p.name, Account: p.class.key.account, Labels: p.class.key.labels})
			}
		}
	}
	return all
}

// why collects the reasons and problems for one call of Why.
type why struct {
	engine *Engine
	byID   map[trust.ID]*Reasons
	wrong  []string // the problems
}

// because adds a reason for an identity, and returns all its reasons.
func (w *why) because(id trust.ID, reason string) *Reasons {
	r := w.byID[id]
	if r == nil {
		r = &Reasons{ID: id}
		w.byID[id] = r
	}
	if len(r.Because) < maxReasons {
		r.Because = append(r.Because, reason)
	} else {
		r.More++
	}
	return r
}

// source adds the reasons that an object contributes.
func (w *why) source(s *source) {
	if s.kind == kindRule {
		for _, id := range s.fixed {
			w.because(id, "naming."+s.name+" in the server's config")
		}
		return
	}
	for _, id := range s.fixed {
		w.because(id, s.title()+": listed explicitly")
	}
	selected := map[*class]bool{}
	for _, c := range s.classes {
		selected[c] = true
	}
	if len(selected) > 0 {
		w.members(s, selected, KindPod)
		w.members(s, selected, KindWorkload)
	}
	if s.listing {
		w.listed(s)
	}
	for _, r := range s.refs {
		if id, ok := r.names(); ok {
			w.because(id, s.title()+": an endpoint is pod "+s.space.name+"/"+r.pod.name)
		}
	}
}

// members adds the pods that a selector matches.
func (w *why) members(s *source, selected map[*class]bool, kind Kind) {
	all, _ := s.space.of(kind)
	for _, name := range sortedNames(all) {
		if p := all.Get(name); selected[p.class] && !p.class.id.IsZero() {
			w.because(p.class.id, s.title()+" selects "+string(kind)+" "+s.space.name+"/"+name+" ("+strings.Join(s.selector, ",")+")")
		}
	}
}

func sortedNames(pods *podSet) (names []string) {
	for p := range pods.All() {
		names = append(names, p.name)
	}
	slices.Sort(names)
	return names
}

// problems adds the problems of an object and of the WorkloadEntries that it selects.
func (w *why) problems(s *source) {
	wrong := make([]string, 0, len(s.problems))
	for _, p := range s.reported() {
		wrong = append(wrong, s.title()+": "+p)
	}
	if s.space != nil {
		for _, name := range sortedNames(s.space.workloads) {
			why := s.space.problems[name]
			if why != "" && slices.Contains(s.classes, s.space.workloads.Get(name).class) {
				wrong = append(wrong, fmt.Sprintf("cluster %s: workloadentry %s/%s: %s",
					s.space.cluster.name, s.space.name, name, why))
			}
		}
	}
	for _, p := range wrong {
		if len(w.wrong) < maxProblems && !slices.Contains(w.wrong, p) {
			w.wrong = append(w.wrong, p)
		}
	}
}

// title names an object: "cluster east: service shop/cart".
func (s *source) title() string {
	if s.space == nil {
		return "naming." + s.name
	}
	return fmt.Sprintf("cluster %s: %s %s/%s", s.space.cluster.name, s.kind, s.space.name, s.name)
}

// aliases adds a reason for each alias of an identity.
func (w *why) aliases() {
	for _, id := range slices.Collect(maps.Keys(w.byID)) {
		r := w.byID[id]
		for _, other := range w.engine.config.Identities.Aliases(id) {
			if other != id {
				w.because(other, "alias of "+id.String()).Until = r.Until
			}
		}
	}
}

package restarts

import (
	"cmp"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube/reload"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/secrets"
)

// need is why a pod must restart.
type need struct {
	why string // completes a sentence that begins with "it"; empty if there is no need
	// from is when a replacement would get what it needs. It is zero while that has not been delivered.
	from time.Time
}

// and returns the need for one restart that serves two needs.
func (n need) and(other need) need {
	switch {
	case n.why == "":
		return other
	case other.why != "" && other.from.IsZero():
		n.from = other.from
	case other.why != "" && !n.from.IsZero():
		n.from = clock.Later(n.from, other.from)
	}
	return n
}

// isFutile reports whether a pod was created so late that its replacement would get nothing else.
func (n need) isFutile(p *Pod) bool {
	return !n.from.IsZero() && p.Created.After(n.from.Add(-clockSkew))
}

// isDue reports whether a restart would help a pod now. So no wrong time can make its replacements restart without end.
func (n need) isDue(p *Pod, now time.Time) bool {
	return !n.from.IsZero() && !now.Round(0).Before(n.from) && !n.isFutile(p)
}

// needs is what one pod's sources require.
type needs struct {
	rotation need // for the root rotation in progress, or for a finished one after a theft
	upkeep   need // for an expiry or a revocation

	roots, leaf, linkerd bool // what it loads; linkerd is not counted in roots
	awaitsRoots          bool // it needs Rotation.Delivered to be recorded
	futile               bool // a restart has not given its Linkerd proxy the roots
}

// judge finds the needs of pods at one time. It is for one goroutine.
type judge struct {
	config *Options
	now    time.Time
	format int

	rotation *document.Rotation // nil unless a root rotation, or a theft, makes demands
	ended    time.Time          // of the rotation, if it has finished
	removed  time.Time          // when the root that an undo brings back was removed; otherwise zero
	target   *secrets.Target
	// awaitsSecrets is set while the gate secrets holds the phase. Afterwards, a Secret that lags has been left behind.
	awaitsSecrets bool
	secrets       map[string]*secretHistory
	linkerd       phases.LinkerdLag
}

// demanding returns the rotation that pods have to follow, or nil. After a theft, that stays so when it has finished.
func demanding(s *document.DomainState) (_ *document.Rotation, ended time.Time) {
	if r := s.Rotation; r != nil && r.Kind == document.KindRoot && r.Phase != document.PhasePrepare {
		return r, ended
	}
	for _, past := range s.Past {
		if past.Kind != document.KindRoot || past.Outcome == document.OutcomeAborted {
			continue
		}
		if past.Reason == document.ReasonCompromised && past.Phase == document.PhaseRetire {
			return &past.Rotation, past.Ended
		}
		break
	}
	return nil, ended
}

// removalOf returns when the root that a rotation brings back was removed, or zero if it is no undo. r may be nil.
func removalOf(s *document.DomainState, r *document.Rotation) time.Time {
	if r == nil || r.Reason != document.ReasonUndo {
		return time.Time{}
	}
	return collect.Find(s.Past, func(past document.PastRotation) bool {
		return past.FromRoot == r.ToRoot && past.Phase == document.PhaseRetire
	}).Since
}

// needsOf returns the needs of a pod that has asked for restarts.
func (j *judge) needsOf(p *Pod) (n needs) {
	for _, r := range p.Reads {
		l := loadingOf(p, r, j.config.Propagation, j.now)
		switch h := j.secrets[p.Namespace+"/"+r.Name]; {
		case r.Source == reload.Secret && h != nil:
			n.roots = true
			n.leaf = n.leaf || !r.OnlyRoots
			n.rotation = n.rotation.and(j.secretNeed(h, r, l))
			if !r.OnlyRoots {
				n.upkeep = cmp.Or(n.upkeep, j.upkeepNeed(h, r, l))
			}
		// A program with the socket usually follows by itself, so its namespace's request does not cover it.
		case r.Source == reload.Files, r.Source == reload.Socket && p.Value != "",
			r.Source == reload.ConfigMap && r.Name == j.config.RootsMap:
			n.roots = true
			roots := j.rootsNeed(l)
			n.rotation = n.rotation.and(roots)
			n.awaitsRoots = n.awaitsRoots || (roots.why != "" && roots.from.IsZero())
		}
	}
	problem, hasProxy := j.linkerd.Pods[p.Key()]
	n.linkerd = hasProxy
	if problem != "" {
		proxy := need{"has a Linkerd proxy that " + problem, j.linkerdFrom(p)}
		n.rotation = n.rotation.and(proxy)
		n.futile = proxy.isFutile(p)
	}
	return n
}

// rootsNeed returns the need of a container that has loaded the roots from a volume or a ConfigMap.
func (j *judge) rootsNeed(l loading) need {
	r := j.rotation
	if r == nil {
		return need{}
	}
	delivered := r.Delivered
	if j.format < document.FormatRestarts || !j.ended.IsZero() {
		delivered = cmp.Or(delivered, r.Since)
	}
	why := "started before the new root was delivered"
	switch {
	case r.Phase == document.PhaseRetire && r.Back && l.precedes(r.Started): // it never had the root that is removed
		return need{}
	case r.Phase == document.PhaseRetire:
		why = "started before the old root was removed"
	case l.precedes(j.removed): // it still has the root that returns
		return need{}
	case r.Phase != document.PhaseDistribute: // only a pod that distribute has left behind lacks the root
		if r.Back || !l.precedes(r.Started) {
			return need{}
		}
		return need{why, r.Since.Add(evictAfter)}
	}
	switch {
	case delivered.IsZero():
		return need{why: why}
	case l.follows(delivered):
		return need{}
	}
	return need{why, delivered.Add(evictAfter)}
}

// secretNeed returns what the rotation requires of a container that has loaded a Secret.
func (j *judge) secretNeed(h *secretHistory, r reload.Read, l loading) need {
	if j.rotation == nil {
		return need{}
	}
	lacks := func(v version) string {
		switch {
		case v.secret != nil:
			return j.target.Lacks(v.secret, r.OnlyRoots)
		case !j.ended.IsZero() && l.follows(j.ended):
			return ""
		}
		return "has changed since"
	}
	current := h.current()
	describe := func(lacks string) string { return "loaded the Secret " + r.Name + ", which " + lacks }
	if why := lacks(current); why != "" {
		if !j.awaitsSecrets || current.secret == nil {
			return need{}
		}
		return need{why: describe(why)}
	}
	for _, v := range h.mayHaveLoaded(l) {
		if lacks(v) != "" {
			return need{describe("has changed since"), current.stored.Add(evictAfter)}
		}
	}
	return need{}
}

// upkeepNeed returns the need of a container whose certificate is revoked, is not valid yet or has a sixth of its
// lifetime left, once the Secret has a better one.
func (j *judge) upkeepNeed(h *secretHistory, r reload.Read, l loading) need {
	current := h.current()
	if current.secret == nil || j.target.IsRevoked(current.secret) {
		return need{}
	}
	due := func(format string) need {
		return need{"loaded a certificate from the Secret " + r.Name + " that " + format, current.stored.Add(evictAfter)}
	}
	for _, v := range h.mayHaveLoaded(l) {
		switch s := v.secret; {
		case s == nil:
			// That certificate was not yet due for renewal at the start, so it had at least this much left.
			left := current.secret.NotAfter.Sub(current.secret.NotBefore) / 3
			if c := h.certificate; !c.RenewalTime.IsZero() {
				left = min(left, c.NotAfter.Sub(c.RenewalTime))
			}
			if j.now.After(l.started.Add(left / 2)) {
				return due("has been replaced since, and may expire soon")
			}
		case j.target.IsRevoked(s):
			return due("is revoked")
		case s.NotBefore.After(j.now.Add(time.Minute)) && !current.secret.NotBefore.After(j.now): // after a wrong clock
			return due("is not valid yet")
		case current.secret.NotAfter.After(s.NotAfter) && s.NotAfter.Sub(j.now) < s.NotAfter.Sub(s.NotBefore)/6:
			return due("is valid only until " + text.Time(s.NotAfter))
		}
	}
	return need{}
}

// linkerdFrom returns when a pod's replacement would get the roots in Linkerd's ConfigMap, or zero while that lags.
// The control plane reads the ConfigMap. Other pods get a copy from the injector, which has it in a volume.
func (j *judge) linkerdFrom(p *Pod) time.Time {
	switch l := j.linkerd; {
	case l.SourceProblem != "":
		return time.Time{}
	case p.Namespace == l.Namespace:
		return l.Changed.Add(evictAfter)
	default:
		return l.Changed.Add(evictAfter + j.config.Propagation)
	}
}

// asks reports whether a pod, or its namespace for it, asks for restarts.
func asks(p *Pod, namespaces map[string]string) bool {
	value := cmp.Or(p.Value, namespaces[p.Namespace])
	request, _ := reload.Parse(value)
	return request.Restart
}

// anyAsks reports whether any pod asks for restarts.
func anyAsks(s Snapshot) bool {
	return slices.ContainsFunc(s.Pods, func(p *Pod) bool { return asks(p, s.Namespaces) })
}

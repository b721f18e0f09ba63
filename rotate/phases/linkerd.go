package phases

import (
	"cmp"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/kube/names"
)

// LinkerdLag says which Linkerd proxies lack the roots of a phase. A proxy reads its roots only at start, so its pod must
// restart to get others.
type LinkerdLag struct {
	// Pods has each pod with a proxy of this mesh, by NAMESPACE/NAME. The value says what is wrong with its roots, or is "".
	Pods map[string]string
	// These describe the ConfigMap from which new pods get their roots, in the namespace of the control plane.
	Namespace     string
	Changed       time.Time
	SourceProblem string // like a value of Pods
}

// LinkerdLagOf compares the proxies with the state's root rotation, if it has one: until retire they need the new root,
// and then they must not trust the old one. Proxies that trust no root of this CA belong to another mesh.
//
// While SVIDs under the new root carry its cross-certificate, a proxy needs only one of the two roots.
func LinkerdLagOf(s *document.DomainState, all []LinkerdTrust, now time.Time) LinkerdLag {
	lag := LinkerdLag{Pods: map[string]string{}}
	rule := &linkerdRule{s, cmp.Or(s.Rotation, new(document.Rotation)), now}
	ours, removed := rule.knownAuthorities()
	crosses := rule.crossesToOldRoot()
	for _, h := range all {
		if !slices.ContainsFunc(h.Roots, func(id string) bool { return ours[id] || removed[id] }) {
			continue
		}
		var problem string
		if s.Rotation != nil {
			problem = rule.rootsProblem(h, removed, crosses)
		}
		if pod := h.Namespace + "/" + h.Name; !h.ConfigMap {
			lag.Pods[pod] = cmp.Or(lag.Pods[pod], problem)
			continue
		}
		lag.Namespace = h.Namespace
		lag.Changed = h.Started
		lag.SourceProblem = problem
	}
	return lag
}

// linkerdRule decides which roots a rotation requires of Linkerd's proxies.
type linkerdRule struct {
	state    *document.DomainState
	rotation *document.Rotation
	now      time.Time
}

// rootsProblem describes why the roots of a proxy or of the ConfigMap do not satisfy the phase, or returns "". removed
// has the IDs of removed roots, and crosses is the result of crossesToOldRoot.
func (lr *linkerdRule) rootsProblem(h LinkerdTrust, removed map[string]bool, crosses bool) string {
	isRemoved := func(id string) bool { return removed[id] }
	earlier := func(id string) bool { return removed[id] && id != lr.rotation.FromRoot }
	mayHaveEarlier := h.Stale && h.Started.Before(lr.state.CrossSigning().RequiredSince(lr.rotation.FromRoot))
	switch crossed := crosses && !h.ConfigMap; {
	case crossed && (mayHaveEarlier || slices.ContainsFunc(h.Roots, earlier)):
		return "still trusts a root from before the previous rotation"
	case crossed: // the cross-certificate lets the proxy work with either root
	case !slices.Contains(h.Roots, lr.rotation.ToRoot):
		return "lacks the new root"
	case lr.rotation.Phase == document.PhaseRetire && slices.ContainsFunc(h.Roots, isRemoved):
		return "still trusts the old root"
	case h.Stale:
		return "started before the last change of " + names.LinkerdConfigMap
	}
	return ""
}

// crossesToOldRoot reports whether the SVIDs under the new root verify under the old one. A parent's cross-certificate
// does not count, because the parent can stop it without knowing of the proxies here.
func (lr *linkerdRule) crossesToOldRoot() bool {
	c := lr.state.CrossSigning().Next(lr.now)
	return c != nil && !c.Stopped && c.Signer == lr.rotation.FromRoot && slices.Contains(lr.state.CrossSigned, *c)
}

// knownAuthorities returns the IDs of the current authorities, and of the roots that rotations have removed.
func (lr *linkerdRule) knownAuthorities() (ours, removed map[string]bool) {
	ours = map[string]bool{}
	removed = map[string]bool{lr.rotation.FromRoot: true}
	for _, p := range lr.state.Past {
		removed[p.FromRoot] = true
		removed[p.ToRoot] = true
	}
	for _, c := range lr.state.CrossSigned { // these records outlast those of the rotations
		removed[c.Signer] = true
	}
	for i := range lr.state.Authorities {
		a := &lr.state.Authorities[i]
		ours[a.ID] = true
		delete(removed, a.ID)
	}
	return ours, removed
}

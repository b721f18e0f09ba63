package phases

import (
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/kube/names"
)

// restartsGate decides GateRestarts. A Linkerd proxy reads its roots only at start, so its pod must restart to get
// others.
type restartsGate struct {
	state        *document.DomainState
	rotation     *document.Rotation
	goal         document.Goal
	now          time.Time
	linkerdTrust func() ([]LinkerdTrust, error)
}

func newRestartsGate(in *phaseInput) *restartsGate {
	return &restartsGate{
		state: in.state, rotation: in.rotation, goal: in.goal, now: in.now, linkerdTrust: in.evidence.LinkerdTrust,
	}
}

// evaluate waits for Linkerd proxies, which read their roots only at start: until retire for those without the new
// root, and then for those that still trust the old one. Proxies that trust no root of this CA belong to another mesh.
//
// While SVIDs under the new root carry its cross-certificate, a proxy needs only one of the two roots.
func (rg *restartsGate) evaluate() Gate {
	if rg.linkerdTrust == nil || rg.rotation.Kind != document.KindRoot || rg.goal.Shown {
		return Gate{}
	}
	g := Gate{Name: GateRestarts}
	all, err := rg.linkerdTrust()
	if err != nil {
		g.Waiting = []string{"cannot tell which roots Linkerd proxies have: " + err.Error()}
		return g
	}
	ours, removed := rg.knownAuthorities()
	crosses := rg.crossesToOldRoot()
	var sources, pods []string
	for _, h := range all {
		if !slices.ContainsFunc(h.Roots, func(id string) bool { return ours[id] || removed[id] }) {
			continue
		}
		g.Want++
		switch problem := rg.rootsProblem(h, removed, crosses); {
		case problem == "":
			g.Have++
		case h.ConfigMap:
			sources = append(sources, fmt.Sprintf("ConfigMap %s/%s: %supdate it before restarting pods; it %s",
				h.Namespace, h.Name, statusrecord.NeedsAction, problem))
		default:
			pods = append(pods, fmt.Sprintf("pod %s/%s: %srestart it; its Linkerd proxy %s",
				h.Namespace, h.Name, statusrecord.NeedsAction, problem))
		}
	}
	slices.Sort(pods)
	g.Waiting = append(sources, pods...)
	g.Passed = g.Have == g.Want
	return g
}

// rootsProblem describes why the roots of a proxy or of the ConfigMap do not satisfy the phase, or returns "". removed
// has the IDs of removed roots, and crosses is the result of crossesToOldRoot.
func (rg *restartsGate) rootsProblem(h LinkerdTrust, removed map[string]bool, crosses bool) string {
	isRemoved := func(id string) bool { return removed[id] }
	earlier := func(id string) bool { return removed[id] && id != rg.rotation.FromRoot }
	mayHaveEarlier := h.Stale && h.Started.Before(rg.state.CrossSigning().RequiredSince(rg.rotation.FromRoot))
	switch crossed := crosses && !h.ConfigMap; {
	case crossed && (mayHaveEarlier || slices.ContainsFunc(h.Roots, earlier)):
		return "still trusts a root from before the previous rotation"
	case crossed: // the cross-certificate lets the proxy work with either root
	case !slices.Contains(h.Roots, rg.rotation.ToRoot):
		return "lacks the new root"
	case rg.rotation.Phase == document.PhaseRetire && slices.ContainsFunc(h.Roots, isRemoved):
		return "still trusts the old root"
	case h.Stale:
		return "started before the last change of " + names.LinkerdConfigMap
	}
	return ""
}

// crossesToOldRoot reports whether the SVIDs under the new root verify under the old one. A parent's cross-certificate
// does not count, because the parent can stop it without knowing of the proxies here.
func (rg *restartsGate) crossesToOldRoot() bool {
	c := rg.state.CrossSigning().Next(rg.now)
	return c != nil && !c.Stopped && c.Signer == rg.rotation.FromRoot && slices.Contains(rg.state.CrossSigned, *c)
}

// knownAuthorities returns the IDs of the current authorities, and of the roots that rotations have removed.
func (rg *restartsGate) knownAuthorities() (ours, removed map[string]bool) {
	ours = map[string]bool{}
	removed = map[string]bool{rg.rotation.FromRoot: true}
	for _, p := range rg.state.Past {
		removed[p.FromRoot] = true
		removed[p.ToRoot] = true
	}
	for _, c := range rg.state.CrossSigned { // these records outlast those of the rotations
		removed[c.Signer] = true
	}
	for i := range rg.state.Authorities {
		a := &rg.state.Authorities[i]
		ours[a.ID] = true
		delete(removed, a.ID)
	}
	return ours, removed
}

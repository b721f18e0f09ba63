package phases

import (
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/kube/names"
)

// This file has the gate restarts. A Linkerd proxy reads its roots only at start, so its pod must restart to get
// others.

// LinkerdTrust has the roots that a Linkerd proxy read at start, or those in the ConfigMap that new pods get them from.
type LinkerdTrust struct {
	Namespace, Name string
	ConfigMap       bool
	Roots           []string // key IDs in hex, as the authority document names roots
	// Stale marks a proxy that reads the ConfigMap and started before its last change. Roots is then the current
	// contents, and the proxy's own are unknown.
	Stale bool
	// Started is when a proxy that reads the ConfigMap did so.
	Started time.Time
}

// restarts waits for Linkerd proxies, which read their roots only at start: until retire for those without the new
// root, and then for those that still trust the old one. Holders that trust no root of this CA belong to another mesh.
//
// While SVIDs under the new root carry its cross-certificate, a proxy needs only one of the two roots.
func (v *view) restarts() Gate {
	if v.e.LinkerdTrust == nil || v.r.Kind != document.KindRoot || v.goal.Shown {
		return Gate{}
	}
	g := Gate{Name: GateRestarts}
	holders, err := v.e.LinkerdTrust()
	if err != nil {
		g.Waiting = []string{"cannot tell which roots Linkerd proxies have: " + err.Error()}
		return g
	}
	ours, removed := v.knownAuthorities()
	crosses := v.crossesToOldRoot()
	var sources, pods []string
	for _, h := range holders {
		if !slices.ContainsFunc(h.Roots, func(id string) bool { return ours[id] || removed[id] }) {
			continue
		}
		g.Want++
		switch problem := v.rootsProblem(h, removed, crosses); {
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

// rootsProblem describes why a holder's roots do not satisfy the phase, or returns "". removed has the IDs of removed
// roots, and crosses is the result of crossesToOldRoot.
func (v *view) rootsProblem(h LinkerdTrust, removed map[string]bool, crosses bool) string {
	earlier := func(id string) bool { return removed[id] && id != v.r.FromRoot }
	mayHaveEarlier := h.Stale && h.Started.Before(v.s.CrossSigning().RequiredSince(v.r.FromRoot))
	switch crossed := crosses && !h.ConfigMap; {
	case crossed && (mayHaveEarlier || slices.ContainsFunc(h.Roots, earlier)):
		return "still trusts a root from before the previous rotation"
	case crossed: // the cross-certificate lets the proxy work with either root
	case !slices.Contains(h.Roots, v.r.ToRoot):
		return "lacks the new root"
	case v.r.Phase == document.PhaseRetire && slices.ContainsFunc(h.Roots, func(id string) bool { return removed[id] }):
		return "still trusts the old root"
	case h.Stale:
		return "started before the last change of " + names.LinkerdConfigMap
	}
	return ""
}

// crossesToOldRoot reports whether the SVIDs under the new root verify under the old one. A parent's cross-certificate
// does not count, because the parent can stop it without knowing of the proxies here.
func (v *view) crossesToOldRoot() bool {
	c := v.s.CrossSigning().Next(v.now)
	return c != nil && !c.Stopped && c.Signer == v.r.FromRoot && slices.Contains(v.s.CrossSigned, *c)
}

// knownAuthorities returns the IDs of the current authorities, and of the roots that rotations have removed.
func (v *view) knownAuthorities() (ours, removed map[string]bool) {
	ours = map[string]bool{}
	removed = map[string]bool{v.r.FromRoot: true}
	for _, p := range v.s.Past {
		removed[p.FromRoot] = true
		removed[p.ToRoot] = true
	}
	for _, c := range v.s.CrossSigned { // these records outlast those of the rotations
		removed[c.Signer] = true
	}
	for i := range v.s.Authorities {
		a := &v.s.Authorities[i]
		ours[a.ID] = true
		delete(removed, a.ID)
	}
	return ours, removed
}

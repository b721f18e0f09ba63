package stages

import (
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/ca/board"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust/publish"
)

// restarts waits for Linkerd proxies, which read their roots only at start: until retire for those without the new
// root, and then for those that still trust the old one. Holders that trust no root of this CA belong to another mesh.
func (v *view) restarts() Gate {
	if v.e.Holders == nil || v.r.Kind != document.KindRoot || v.goal.Shown {
		return Gate{}
	}
	g := Gate{Name: GateRestarts}
	holders, err := v.e.Holders()
	if err != nil {
		g.Waiting = []string{"cannot tell which roots Linkerd proxies have: " + err.Error()}
		return g
	}
	ours, removed := v.knownAuthorities()
	var sources, pods []string
	for _, h := range holders {
		if !slices.ContainsFunc(h.Roots, func(id string) bool { return ours[id] || removed[id] }) {
			continue
		}
		g.Want++
		switch problem := v.rootsProblem(h, removed); {
		case problem == "":
			g.Have++
		case h.ConfigMap:
			sources = append(sources, fmt.Sprintf("ConfigMap %s/%s: %supdate it before restarting pods; it %s",
				h.Namespace, h.Name, board.NeedsAction, problem))
		default:
			pods = append(pods, fmt.Sprintf("pod %s/%s: %srestart it; its Linkerd proxy %s",
				h.Namespace, h.Name, board.NeedsAction, problem))
		}
	}
	slices.Sort(pods)
	g.Waiting = append(sources, pods...)
	g.Passed = g.Have == g.Want
	return g
}

// rootsProblem describes why a holder's roots do not satisfy the phase, or returns "".
func (v *view) rootsProblem(h publish.Holder, removed map[string]bool) string {
	switch {
	case !slices.Contains(h.Roots, v.r.ToRoot):
		return "lacks the new root"
	case v.r.Phase == document.PhaseRetire && slices.ContainsFunc(h.Roots, func(id string) bool { return removed[id] }):
		return "still trusts the old root"
	case h.Stale:
		return "started before the last change of " + publish.LinkerdConfigMap
	}
	return ""
}

// knownAuthorities returns the IDs of the current authorities, and of the roots that rotations have removed.
func (v *view) knownAuthorities() (ours, removed map[string]bool) {
	ours = map[string]bool{}
	removed = map[string]bool{v.r.FromRoot: true}
	for _, p := range v.s.Past {
		removed[p.FromRoot] = true
		removed[p.ToRoot] = true
	}
	for i := range v.s.Authorities {
		a := &v.s.Authorities[i]
		ours[a.ID] = true
		delete(removed, a.ID)
	}
	return ours, removed
}

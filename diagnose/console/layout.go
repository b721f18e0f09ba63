package console

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/internal/collect"
)

// layout is the argument of every page's template: the navigation, the visit, and the page's own data.
type layout struct {
	Page  Page
	Pages []Page
	Self  string // a link to this page
	*Visit
	Data  any
	Error string // why there is no Data
	// SearchesLogs is set if the page is too costly to load again for each agent that connects.
	SearchesLogs bool
}

// ListsProblems reports whether the page shows the findings, so that the layout need not summarize them.
func (l *layout) ListsProblems() bool { return l.State() == nil || l.Page.Path == "" }

// Answering names the replicas that answered, with the start of each. Even a paused page is loaded again when this
// changes.
func (l *layout) Answering() string {
	runs := collect.Map(l.Replicas, func(a *status.Answer) string {
		return fmt.Sprintf("[%s %d]", a.Name(), timeOf(a.State.Started).UnixMilli())
	})
	return strings.Join(slices.Sorted(slices.Values(runs)), "")
}

// Population sums up what the replicas know of agents, workloads and refusals. A replica learns those anew after a
// restart, so a page without live updates is loaded again when this changes.
func (l *layout) Population() string {
	in := l.Installation()
	return fmt.Sprint(in.Agents.Connected, in.Roster.Reconnecting(), in.Workloads, l.Refused(), len(l.Report.Unknown))
}

// Unchecked reports whether something was not checked, or has not settled.
func (l *layout) Unchecked() bool {
	return len(l.Report.Unknown) > 0 || l.Installation().Roster.Reconnecting() > 0
}

// Releases names the releases of the servers, and those of the agents unless they are the same.
func (l *layout) Releases() string {
	releases := l.Installation().Releases
	servers := releases.Servers.String()
	if agents := releases.Agents.String(); agents != "" && (agents != servers || len(releases.Agents) > 1) {
		return "Servers " + servers + "; agents " + agents
	}
	return "Release " + servers
}

// Lists reports whether the navigation has an entry for a page. Only a parent CA has clusters.
func (l *layout) Lists(p Page) bool {
	return p.Section == "" && (p.Path != "clusters" || len(l.Clusters()) > 0 || l.Page.Path == p.Path)
}

// Tabs returns the pages that share this page's entry in the navigation.
func (l *layout) Tabs() []Page {
	return collect.Filter(l.Pages, func(p Page) bool {
		return p.Tab != "" && l.Page.Tab != "" && cmp.Or(p.Section, p.Path) == cmp.Or(l.Page.Section, l.Page.Path)
	})
}

// spiffeID is a SPIFFE ID in two parts. For an ID in the CA's trust domain, Own is "spiffe://DOMAIN", which tables do
// not repeat, and Rest is the path. For any other ID, Own is empty.
type spiffeID struct{ Own, Rest string }

// ID splits a SPIFFE ID. During a migration it does not, because a path could then be in either trust domain.
func (l *layout) ID(id string) spiffeID {
	state := l.State()
	migrating := state.Rotation != nil && state.Rotation.ToDomain != ""
	if own := "spiffe://" + state.TrustDomain; !migrating && strings.HasPrefix(id, own+"/") {
		return spiffeID{own, id[len(own):]}
	}
	return spiffeID{Rest: id}
}

package console

import (
	"cmp"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/collect"
)

// layout is the argument of every page's template: the navigation, the survey, and the page's own data.
type layout struct {
	Page  Page
	Pages []Page
	Self  string // a link to this page
	*Survey
	Data  any
	Error string // why there is no Data
}

// ListsProblems reports whether the page shows the findings, so that the layout need not summarize them.
func (l *layout) ListsProblems() bool { return l.State() == nil || l.Page.Path == "" }

// Answering returns the sorted names of the replicas that answered, such as "[a][b]". A page is loaded again when this
// changes.
func (l *layout) Answering() string {
	names := collect.Map(l.Replicas, func(r *replica) string { return "[" + r.Name + "]" }) // a name may be empty
	return strings.Join(slices.Sorted(slices.Values(names)), "")
}

// Releases names the releases of the replicas that answered.
func (l *layout) Releases() string {
	counts := status.ReleaseCounts{}
	for _, r := range l.Replicas {
		counts[cmp.Or(r.State.Release, syncwire.UnknownRelease)]++
	}
	return counts.String()
}

// Lists reports whether the navigation has an entry for a page. Only a parent CA has clusters.
func (l *layout) Lists(p Page) bool {
	return p.Section == "" && (p.Path != "clusters" || len(l.Clusters) > 0 || l.Page.Path == p.Path)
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

// ID splits a SPIFFE ID.
func (l *layout) ID(id string) spiffeID {
	if own := "spiffe://" + l.State().TrustDomain; strings.HasPrefix(id, own+"/") {
		return spiffeID{own, id[len(own):]}
	}
	return spiffeID{Rest: id}
}

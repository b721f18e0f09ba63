package console

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/admin/paging"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/collect"
)

// page is one page of the console. All have sibling paths, so that links are relative.
type page struct {
	Path, Title string
	// Refresh is the interval of live updates, in seconds. With 0, the page updates only the servers' health.
	Refresh int
	// Section is the path of the navigation entry of a page that has none of its own.
	Section string
	// Tab is the page's label among the pages of its section. A page with a Section and no Tab is about one object.
	Tab string

	template string
	byNode   bool                                                   // it needs the agents of each node
	load     func(context.Context, *fleet, url.Values) (any, error) // returns view.Data
}

var pages = []page{
	{Path: "", Title: "Overview", Refresh: 10, template: "overview", load: loadOverview},
	{Path: "authority", Title: "Authority", template: "authority", load: loadAuthority},
	{Path: "rotation", Title: "Rotation", Refresh: 2, template: "rotation", load: loadRotation},
	{Path: "clusters", Title: "Clusters", template: "clusters", load: loadClusters},
	{Path: "nodes", Title: "Nodes", template: "nodes", byNode: true, load: loadNodes},
	{Path: "identities", Title: "Identities", Tab: "In use", template: "identities", load: loadIdentities},
	{Path: "registrations", Title: "Registrations", Section: "identities", Tab: "Registrations",
		template: "registrations", load: loadRegistrations},
	{Path: "revocations", Title: "Revocations", Section: "identities", Tab: "Revocations",
		template: "revocations", load: loadRevocations},
	{Path: "refusals", Title: "Refusals", template: "refusals", load: loadRefusals},
	{Path: "mesh", Title: "Mesh", Tab: "Namespaces", template: "namespaces", load: loadNamespaces},
	{Path: "graph", Title: "Who may call whom", Section: "mesh", Tab: "Graph", template: "graph", load: loadGraph},
	{Path: "global", Title: "Global Services", Section: "mesh", Tab: "Global Services", template: "global",
		load: loadGlobalServices},
	{Path: "access", Title: "Access", template: "access", load: loadAccess},
	{Path: "pod", Title: "Diagnosis", Section: "identities", template: "pod-page", load: loadPod},
	{Path: "workload", Title: "Who may call", Section: "access", template: "workload", load: loadWorkload},
	// The pages without live updates fetch this one, to notice an outage.
	{Path: "pulse", Title: "Health", Section: "pulse", template: "pulse",
		load: func(context.Context, *fleet, url.Values) (any, error) { return nil, nil }},
}

// view is the data of the layout.
type view struct {
	Page  page
	Pages []page
	Self  string // a link to this page
	*fleet
	Data  any
	Error string // why there is no Data
}

// ListsProblems reports whether the page shows the findings, so that the layout need not summarize them.
func (v *view) ListsProblems() bool { return v.State() == nil || v.Page.Path == "" }

// Answering returns the sorted names of the replicas that answered, such as "[a][b]". A page is loaded again when this
// changes.
func (v *view) Answering() string {
	names := collect.Map(v.Replicas, func(r *replica) string { return "[" + r.Name + "]" }) // a name may be empty
	return strings.Join(slices.Sorted(slices.Values(names)), "")
}

// Releases names the releases of the replicas that answered.
func (v *view) Releases() string {
	counts := status.ReleaseCounts{}
	for _, r := range v.Replicas {
		counts[cmp.Or(r.State.Release, syncwire.UnknownRelease)]++
	}
	return counts.String()
}

// Lists reports whether the navigation has an entry for a page. Only a parent CA has clusters.
func (v *view) Lists(p page) bool {
	return p.Section == "" && (p.Path != "clusters" || len(v.Clusters) > 0 || v.Page.Path == p.Path)
}

// Tabs returns the pages that share this page's entry in the navigation.
func (v *view) Tabs() []page {
	return collect.Filter(v.Pages, func(p page) bool {
		return p.Tab != "" && v.Page.Tab != "" && cmp.Or(p.Section, p.Path) == cmp.Or(v.Page.Section, v.Page.Path)
	})
}

// spiffeID is a SPIFFE ID in two parts. For an ID in the CA's trust domain, Own is "spiffe://DOMAIN", which tables do
// not repeat, and Rest is the path. For any other ID, Own is empty.
type spiffeID struct{ Own, Rest string }

// ID splits a SPIFFE ID.
func (v *view) ID(id string) spiffeID {
	if own := "spiffe://" + v.State().TrustDomain; strings.HasPrefix(id, own+"/") {
		return spiffeID{own, id[len(own):]}
	}
	return spiffeID{Rest: id}
}

// servePage checks the session, asks the replicas for their status, and then loads and renders the requested page.
func (c *Console) servePage(w http.ResponseWriter, r *http.Request) {
	path, ok := c.session.page(r)
	if !ok {
		c.session.refuse(w, "You are not signed in")
		return
	}
	i := slices.IndexFunc(pages, func(p page) bool { return p.Path == path })
	if i < 0 {
		render(w, http.StatusNotFound, "notfound", c.session.path)
		return
	}
	query := validQuery(r.URL)
	timeout := pageTimeout
	if subjectOf(query.Get("q")) != (subject{}) {
		timeout = lookupTimeout
	}
	ctx, cancel := context.WithTimeout(r.Context(), timeout)
	defer cancel()
	v := &view{Page: pages[i], Pages: pages, Self: link(path, query), fleet: c.servers.survey(ctx, pages[i].byNode)}
	failure := http.StatusBadGateway
	if search, err := paging.NewSearch(query.Get("q")); err != nil {
		failure = http.StatusBadRequest
		v.Error = err.Error()
	} else if v.State() != nil {
		v.fleet.search = search
		v.Data, err = v.Page.load(ctx, v.fleet, query)
		if err != nil {
			v.Error = err.Error()
		}
	}
	v.judge()
	if v.State() == nil || v.Error != "" {
		render(w, failure, "failure", v)
		return
	}
	render(w, http.StatusOK, v.Page.template, v)
}

// validQuery returns the parameters of a URL in valid UTF-8, which the admin API requires.
func validQuery(u *url.URL) url.Values {
	query := u.Query()
	for _, values := range query {
		for i, value := range values {
			values[i] = strings.ToValidUTF8(value, "\uFFFD")
		}
	}
	return query
}

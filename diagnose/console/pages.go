package console

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/admin/paging"
	"github.com/chancery-project/chancery/diagnose/why"
)

// caPages returns the pages that every console has, in the order of the navigation. checks extend the page Diagnosis.
func caPages(checks []why.Extension) []Page {
	return []Page{
		{Path: "", Title: "Overview", Refresh: 10, Template: "overview", Load: loadOverview},
		{Path: "authority", Title: "Authority", Template: "authority", Load: loadAuthority},
		{Path: "rotation", Title: "Rotation", Refresh: 2, Template: "rotation", Load: loadRotation},
		{Path: "clusters", Title: "Clusters", Template: "clusters", Load: loadClusters},
		{Path: "nodes", Title: "Nodes", Template: "nodes", Load: loadNodes},
		{Path: "identities", Title: "Identities", Tab: "In use", Template: "identities", Load: loadIdentities,
			looksUp: true},
		{Path: "registrations", Title: "Registrations", Section: "identities", Tab: "Registrations",
			Template: "registrations", Load: loadRegistrations},
		{Path: "revocations", Title: "Revocations", Section: "identities", Tab: "Revocations",
			Template: "revocations", Load: loadRevocations, looksUp: true},
		{Path: "refusals", Title: "Refusals", Template: "refusals", Load: loadRefusals},
		{Path: "pod", Title: "Diagnosis", Section: "identities", Template: "pod-page", Load: podPage{checks}.load},
		// The pages without live updates fetch this one, to notice an outage.
		{Path: "pulse", Title: "Health", Section: "pulse", Template: "pulse",
			Load: func(context.Context, *Visit, url.Values) (any, error) { return nil, nil }},
	}
}

// servePage checks the session, surveys the replicas, and then loads and renders the requested page.
func (c *Console) servePage(w http.ResponseWriter, r *http.Request) {
	path, ok := c.session.page(r)
	if !ok {
		c.session.refuse(w, "You are not signed in")
		return
	}
	i := slices.IndexFunc(c.pages, func(p Page) bool { return p.Path == path })
	if i < 0 {
		render(w, c.templates, http.StatusNotFound, "notfound", c.session.path)
		return
	}
	query := validQuery(r.URL)
	c.injection.refresh(r.Context())
	report := c.servers.survey(r.Context())
	if report.Installation != nil {
		c.injection.addTo(report)
	}
	visit := newVisit(c.servers.address, report)
	v := &layout{Page: c.pages[i], Pages: c.pages, Self: Link(path, query), Visit: visit}
	timeout := pageTimeout
	v.SearchesLogs = v.Page.looksUp && mayLookUp(query.Get("q"))
	if v.SearchesLogs {
		timeout = lookupTimeout
	}
	ctx, cancel := context.WithTimeout(r.Context(), timeout)
	defer cancel()
	failure := http.StatusBadGateway
	if search, err := paging.NewSearch(query.Get("q")); err != nil {
		failure = http.StatusBadRequest
		v.Error = err.Error()
	} else if visit.State() != nil {
		visit.Search = search
		v.Data, err = v.Page.Load(ctx, visit, query)
		if err != nil {
			v.Error = err.Error()
		}
	}
	if visit.State() == nil || v.Error != "" {
		render(w, c.templates, failure, "failure", v)
		return
	}
	render(w, c.templates, http.StatusOK, v.Page.Template, v)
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

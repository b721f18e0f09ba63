package meshconsole

import (
	"context"
	"embed"
	"net/url"

	"github.com/chancery-project/chancery/diagnose/console"
)

//go:embed templates/*.html
var templates embed.FS

//go:embed mesh.css
var styles string

// policyLoader is a console.Loader that needs the servers' policies.
type policyLoader func(context.Context, *exportReader, *console.Visit, url.Values) (any, error)

// Extension returns the mesh's pages.
func Extension() console.Extension {
	exports := new(exportReader)
	withPolicies := func(load policyLoader) console.Loader {
		return func(ctx context.Context, visit *console.Visit, query url.Values) (any, error) {
			return load(ctx, exports, visit, query)
		}
	}
	return console.Extension{Files: templates, Styles: styles, Pages: []console.Page{
		{Path: "mesh", Title: "Mesh", Tab: "Namespaces", Template: "namespaces", Load: withPolicies(loadNamespaces)},
		{Path: "graph", Title: "Who may call whom", Section: "mesh", Tab: "Graph", Template: "graph",
			Load: withPolicies(loadGraph)},
		{Path: "global", Title: "Global Services", Section: "mesh", Tab: "Global Services", Template: "global",
			Load: loadGlobalServices},
		{Path: "access", Title: "Access", Template: "access", Load: withPolicies(loadAccess)},
		{Path: "workload", Title: "Who may call", Section: "access", Template: "workload",
			Load: withPolicies(loadWorkload)},
	}}
}

package console

import (
	"context"
	"io/fs"
	"net/url"
)

// Extension adds the pages of a layer above the CA to the console.
type Extension struct {
	// Pages follow the CA's pages, and those of earlier extensions, in the navigation.
	Pages []Page
	// Files has the pages' templates in templates/*.html. They may use the console's own templates and functions.
	Files fs.FS
	// Styles is appended to the console's style sheet.
	Styles string
}

// Page is one page of the console. All have sibling paths, so that links are relative.
type Page struct {
	Path, Title string
	// Refresh is the interval of live updates, in seconds. With 0, the page updates only the servers' health.
	Refresh int
	// Section is the path of the navigation entry of a page that has none of its own.
	Section string
	// Tab is the page's label among the pages of its section. A page with a Section and no Tab is about one object.
	Tab string
	// Template names the page's template, which finds the result of Load in .Data.
	Template string
	Load     Loader

	looksUp bool // a search for a serial or an identity reads the issuance logs
}

// Loader returns the data of a page for the parameters of its URL. It is called only if a replica has answered.
type Loader func(ctx context.Context, visit *Visit, query url.Values) (any, error)

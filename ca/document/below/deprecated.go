// Package below forwards to ca/document.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package below

import (
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// Deprecated: Issuers is not supported API.
type Issuers = document.DownstreamIssuers

// Deprecated: Note is not supported API.
func Note(all []Issuers, x Issuers, now time.Time) (_ []Issuers, changed bool) {
	return document.RecordDownstream(all, x, now)
}

// Deprecated: Under is not supported API.
func Under(all []Issuers, root string, at time.Time) []Issuers {
	return document.DownstreamUnder(all, root, at)
}

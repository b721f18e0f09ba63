// Package swap forwards to ca/authority.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package swap

import (
	"crypto/x509"
	"time"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/files"
	"github.com/chancery-project/chancery/trust"
)

// Deprecated: Steps is not supported API.
const Steps = authority.SwapSteps

// Deprecated: Kind is not supported API.
type Kind = authority.SwapKind

// Deprecated: None is not supported API.
const None = authority.SwapNone

// Deprecated: Add is not supported API.
const Add = authority.SwapAdd

// Deprecated: Next is not supported API.
const Next = authority.SwapNext

// Deprecated: Remove is not supported API.
const Remove = authority.SwapRemove

// Deprecated: Back is not supported API.
const Back = authority.SwapBack

// Deprecated: Step is not supported API.
type Step = authority.SwapStep

// Deprecated: History is not supported API.
type History = authority.SwapHistory

// Deprecated: ID is not supported API.
func ID(c *x509.Certificate) string {
	return authority.CertificateID(c)
}

// Deprecated: RootID is not supported API.
func RootID(set *files.Set) string {
	return authority.FilesRootID(set)
}

// Deprecated: Judge is not supported API.
func Judge(
	doc *document.Document, td trust.Domain, set *files.Set, seen History, dir string, now time.Time,
) (Step, error) {
	return authority.CheckSwap(doc, td, set, seen, dir, now)
}

// Package bundlekey forwards to ca/document.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package bundlekey

import (
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/trust"
)

// Deprecated: Make is not supported API.
func Make(d *document.Document, td trust.Domain, s *keys.Sealer) (bool, error) {
	return document.MakeBundleKey(d, td, s)
}

// Deprecated: Open is not supported API.
func Open(b *document.BundleKey, td trust.Domain, s *keys.Sealer) (*trust.BundleSigner, error) {
	return document.OpenBundleKey(b, td, s)
}

// Package line forwards to ca/document.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package line

import (
	"github.com/chancery-project/chancery/ca/document"
)

// Deprecated: MaxFormer is not supported API.
const MaxFormer = document.MaxFormerDomains

// Deprecated: MaxNamespaces is not supported API.
const MaxNamespaces = document.MaxMigrationNamespaces

// Deprecated: Migration is not supported API.
type Migration = document.Migration

// Deprecated: Parts is not supported API.
type Parts = document.LineageParts

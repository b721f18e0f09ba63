// Package backup forwards to ca/document.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package backup

import (
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
)

// Deprecated: Format is not supported API.
const Format = document.ExportFormat

// Deprecated: MaxFile is not supported API.
const MaxFile = document.MaxExportSize

// Deprecated: Export is not supported API.
type Export = document.Export

// Deprecated: Source is not supported API.
type Source = document.ExportSource

// Deprecated: FromStore is not supported API.
const FromStore = document.ExportFromStore

// Deprecated: FromServer is not supported API.
const FromServer = document.ExportFromServer

// Deprecated: Make is not supported API.
func Make(data []byte, version uint64, s *keys.Sealer, replica string, source Source, now time.Time) ([]byte, *Export, error) {
	return document.MakeExport(data, version, s, replica, source, now)
}

// Deprecated: Open is not supported API.
func Open(data []byte, s *keys.Sealer) (*Export, *document.Document, error) {
	return document.OpenExport(data, s)
}

// Deprecated: Keep is not supported API.
func Keep(restored, replaced *document.Document) (kept []string) {
	return document.KeepExport(restored, replaced)
}

// Package tiles forwards to ca/issuelog.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package tiles

import (
	"github.com/chancery-project/chancery/ca/issuelog"
	"golang.org/x/mod/sumdb/tlog"
)

// Deprecated: Width is not supported API.
const Width = issuelog.TileWidth

// Deprecated: Tree is not supported API.
type Tree = issuelog.TileTree

// Deprecated: Full is not supported API.
type Full = issuelog.FullTile

// Deprecated: Path is not supported API.
func Path(level int, n int64, width int) string {
	return issuelog.TilePath(level, n, width)
}

// Deprecated: BundlePath is not supported API.
func BundlePath(n int64, width int) string {
	return issuelog.BundlePath(n, width)
}

// Deprecated: EncodeHashes is not supported API.
func EncodeHashes(hashes []tlog.Hash) []byte {
	return issuelog.EncodeHashes(hashes)
}

// Deprecated: DecodeHashes is not supported API.
func DecodeHashes(b []byte, width int) ([]tlog.Hash, error) {
	return issuelog.DecodeHashes(b, width)
}

// Deprecated: CutEntry is not supported API.
func CutEntry(b []byte) (entry, rest []byte, ok bool) {
	return issuelog.CutEntry(b)
}

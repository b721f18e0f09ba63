// Package paths forwards to policy.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package paths

import (
	"github.com/chancery-project/chancery/policy"
)

// Deprecated: Normalization is not supported API.
type Normalization = policy.PathNormalization

// Deprecated: None is not supported API.
const None = policy.PathNone

// Deprecated: Base is not supported API.
const Base = policy.PathBase

// Deprecated: Merge is not supported API.
const Merge = policy.PathMerge

// Deprecated: DecodeMerge is not supported API.
const DecodeMerge = policy.PathDecodeMerge

// Deprecated: Normalize is not supported API.
func Normalize(path string, how Normalization) (string, bool) {
	return policy.NormalizePath(path, how)
}

// Deprecated: Fits is not supported API.
func Fits(template, path string) bool {
	return policy.FitsTemplate(template, path)
}

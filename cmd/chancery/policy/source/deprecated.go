// Package source forwards to cmd/chancery/policy.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package source

import (
	"github.com/chancery-project/chancery/cmd/chancery/policy"
	"github.com/chancery-project/chancery/policy/assert"
	"github.com/spf13/cobra"
)

// Deprecated: Chosen is not supported API.
type Chosen = policy.Chosen

// Deprecated: Kinds is not supported API.
type Kinds = policy.Kinds

// Deprecated: Everything is not supported API.
const Everything = policy.Everything

// Deprecated: OnlyTests is not supported API.
const OnlyTests = policy.OnlyTests

// Deprecated: AllButTests is not supported API.
const AllButTests = policy.AllButTests

// Deprecated: ForTest is not supported API.
func ForTest(t *assert.Test) (*World, error) {
	return policy.ForTest(t)
}

// Deprecated: FilesOf is not supported API.
func FilesOf(t *assert.Test) []string {
	return policy.FilesOf(t)
}

// Deprecated: Flags is not supported API.
type Flags = policy.SourceFlags

// Deprecated: AddAllowEmpty is not supported API.
func AddAllowEmpty(cmd *cobra.Command, to *bool) {
	policy.AddAllowEmpty(cmd, to)
}

// Deprecated: Keys is not supported API.
type Keys = policy.Keys

// Deprecated: Keyless is not supported API.
func Keyless(err error, how string) error {
	return policy.Keyless(err, how)
}

// Deprecated: World is not supported API.
type World = policy.World

// Deprecated: Wrong is not supported API.
type Wrong = policy.Wrong

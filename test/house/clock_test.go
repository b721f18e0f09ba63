package house

import (
	"slices"
	"testing"
)

// Importing clocktest patches time.Now, so only test files may do it, and the harness, which the layers keep out of
// the product.
func TestFalseClocksAreForTests(t *testing.T) {
	for _, p := range packages(t) {
		if slices.Contains(p.Imports, module+"/internal/clock/clocktest") && p.dir() != "test/world" {
			t.Errorf("%s imports clocktest outside its tests", p.dir())
		}
	}
}

func TestClocksPageNamesRealTests(t *testing.T) { namesRealTests(t, "internal/server/README.md", 8) }

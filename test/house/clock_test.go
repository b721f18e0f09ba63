package house

import (
	"slices"
	"strings"
	"testing"
)

// Importing clocktest patches time.Now, so only test files may do it, and the simulation, which only test files import.
func TestFalseClocksAreForTests(t *testing.T) {
	for _, p := range packages(t) {
		for _, only := range []string{"internal/clock/clocktest", "test/simulation", "test/simulation/world"} {
			if slices.Contains(p.Imports, module+"/"+only) && !strings.HasPrefix(p.dir(), "test/simulation") {
				t.Errorf("%s imports %s outside its tests", p.dir(), only)
			}
		}
	}
}

func TestClocksPageNamesRealTests(t *testing.T) { namesRealTests(t, "server/outage-tests.md", 8) }

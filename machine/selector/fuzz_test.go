package selector

import (
	"slices"
	"strings"
	"testing"
)

// Stored selectors are parsed again, so the canonical form must be accepted and stay the same.
func FuzzParse(f *testing.F) {
	for _, seed := range []string{
		"uid:007\ngid:1\ngid:01",
		"user:web\nunit:web@1.service",
		"path:/usr//bin/./web",
		"path:/a/../b",
		"path:/.",
		"path:/a /.",
		"sha256:" + strings.Repeat("A", 64),
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		set, err := ParseAll(strings.Split(text, "\n"))
		if err != nil {
			return
		}
		if again, err := ParseAll(set.Strings()); err != nil || !slices.Equal(again, set) {
			t.Errorf("%q is read again as %q, %v", set, again, err)
		}
	})
}

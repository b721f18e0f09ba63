package witness

import (
	"slices"
	"testing"
)

func TestExamples(t *testing.T) {
	for expr, want := range map[string][]string{
		`^/v[12]/(users|teams)/\d{1,3}$`: {"/v1/users/0", "/v2/users/0", "/v1/teams/0", "/v1/users/000", "/v1/users/9"},
		`(?i)a/?`:                        {"a/", "A/", "a"},
		`.*\.php`:                        {"x.php", ".php", "/.php"},
		`[^\x00-\x7f]+`:                  {"\u0080"},
		`a\bb|(`:                         nil,
		`a\bb`:                           nil,
	} {
		got := Examples(expr)
		if (want == nil && got != nil) || slices.ContainsFunc(want, func(s string) bool { return !slices.Contains(got, s) }) {
			t.Errorf("%s: got %q, want %q among them", expr, got, want)
		}
	}
}

package manifests

import (
	"encoding/json/jsontext"
	"strings"

	"github.com/chancery-project/chancery/internal/yamldoc"
)

// MeantAsOwn reports whether a document is a PolicyTest or Workload, or one with a mistyped kind or apiVersion.
func MeantAsOwn(d yamldoc.Document) bool {
	group, _, _ := strings.Cut(d.APIVersion, "/")
	if Resembles(group, ownGroup) || strings.HasPrefix(strings.ToLower(group), "chancery") {
		return true
	}
	if d.Kind == "Workload" { // other projects have this kind, in groups with a domain name
		return !strings.Contains(group, ".")
	}
	if d.Kind != "" && !Resembles(d.Kind, "PolicyTest") {
		return false
	}
	var test struct {
		Assertions jsontext.Value `json:"assertions"`
	}
	return d.DecodePart(&test) == nil && test.Assertions != nil
}

// maxTypos is the number of edits by which a name may differ from the one that it resembles.
const maxTypos = 2

// Resembles reports whether name is want, apart from case and up to two inserted, deleted or replaced characters.
func Resembles(name, want string) bool {
	return within(strings.ToLower(name), strings.ToLower(want), maxTypos)
}

func within(a, b string, edits int) bool {
	for a != "" && b != "" && a[0] == b[0] {
		a = a[1:]
		b = b[1:]
	}
	if a == "" || b == "" {
		return len(a)+len(b) <= edits
	}
	return edits > 0 && (within(a[1:], b, edits-1) || within(a, b[1:], edits-1) || within(a[1:], b[1:], edits-1))
}

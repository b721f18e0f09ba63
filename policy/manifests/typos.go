package manifests

import (
	"encoding/json/jsontext"
	"strings"

	"github.com/chancery-project/chancery/internal/text"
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

// Resembles reports whether name is want, apart from case and up to two typos.
func Resembles(name, want string) bool {
	return len(name) <= len(want)+maxTypos && text.Distance(strings.ToLower(name), strings.ToLower(want)) <= maxTypos
}

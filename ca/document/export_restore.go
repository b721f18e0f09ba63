package document

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/chancery-project/chancery/internal/text"
)

// KeepExport copies into a restored document what must survive from the document that it replaces:
//
//   - the taints, so that a compromised authority does not become usable again;
//   - the bundle key that agents have pinned, and the credential for the parent CA;
//   - the used tokens and the evictions, so that a machine cannot enroll with them again;
//   - the records of cross-certificates, and the names of published trust domains.
//
// It returns descriptions of the taints, the bundle key and the evictions that it kept.
func KeepExport(restored, replaced *Document) (kept []string) {
	for _, name := range slices.Sorted(maps.Keys(restored.Domains)) {
		state := restored.Domains[name]
		old := replaced.Domains[name]
		if old == nil {
			continue
		}
		r := restoration{restored: state, replaced: old}
		kept = append(kept, r.keepJWTTaints(restored.Version)...)
		tainted := old.Taints().Over(state.Taints())
		alreadyTainted := state.Taints().Ever()
		r.keepCrossSigned()
		maps.Copy(tainted, alreadyTainted) // one state may have the taint, and the other the cross-certificate
		state.Taints().taintSigners(tainted)
		for i := range state.Authorities {
			a := &state.Authorities[i]
			since := tainted[a.TaintKey()]
			if cert, err := a.X509(); since == nil && err == nil {
				since = old.Taints().taintOf(cert, tainted) // the key may have had another identifier since
			}
			if since != nil && alreadyTainted[a.TaintKey()] == nil {
				a.Tainted = since
				state.TaintedAt = restored.Version
				state.taintJWTKeys(*since)
				kept = append(kept, fmt.Sprintf("the taint of %s %s, set at %s: rotate it",
					a.Kind, a.ID, text.Time(*since)))
			}
		}
		restored.keepDomains(name, old)
		r.keepPastTaints()
		state.Credential = cmp.Or(old.Credential, state.Credential) // the parent refuses every earlier one
		kept = append(kept, r.keepBundleKey()...)
	}
	return append(kept, restored.keepRefusals(replaced)...)
}

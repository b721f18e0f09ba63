package document

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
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
		kept = append(kept, state.keepJWTTaints(old, restored.Version)...)
		tainted := old.TaintsOver(state)
		alreadyTainted := state.EverTainted()
		state.keepCrossSigned(old)
		maps.Copy(tainted, alreadyTainted) // one state may have the taint, and the other the cross-certificate
		state.taintSigners(tainted)
		for i := range state.Authorities {
			a := &state.Authorities[i]
			since := tainted[a.TaintKey()]
			if cert, err := a.X509(); since == nil && err == nil {
				since = old.taintOf(cert, tainted) // the key may have had another identifier since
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
		state.keepPastTaints(old)
		state.Credential = cmp.Or(old.Credential, state.Credential) // the parent refuses every earlier one
		kept = append(kept, state.keepBundleKey(old)...)
	}
	return append(kept, restored.keepRefusals(replaced)...)
}

// TaintsOver returns the taints that a backup must get when it replaces s. They are those of s.EverTainted, and one for
// each of the backup's keys that s no longer has and that predates a theft which the backup does not know. Such a key
// may have been stored beside the stolen one, and a state does not remember every key that it has given up.
func (s *DomainState) TaintsOver(backup *DomainState) map[string]*time.Time {
	tainted := s.EverTainted()
	known := backup.EverTainted()
	var theft time.Time // the latest taint that the backup lacks
	for key, since := range tainted {
		if known[key] == nil {
			theft = clock.Later(theft, since.Truncate(time.Second))
		}
	}
	for _, a := range backup.Authorities {
		key := a.TaintKey()
		if a.Created.Before(theft) && a.HasKey() && tainted[key] == nil && s.Get(a.Kind, a.ID) == nil {
			tainted[key] = &theft
		}
	}
	return tainted
}

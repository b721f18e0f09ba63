package document

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// restoration is a lineage's state from a backup, and the state that it replaces. Its methods copy what must survive a
// restore.
type restoration struct{ restored, replaced *DomainState }

// keepJWTTaints taints in a restored state the JWT keys that are tainted in the state that it replaces, and returns a
// description of each. Tainted keys that it does not have are appended to it, because a later restore may bring them
// back.
func (r restoration) keepJWTTaints(version uint64) (kept []string) {
	for _, k := range r.replaced.JWTKeys {
		switch {
		case k.State != JWTTainted:
		case r.restored.TaintJWTKey(k.ID, k.Since):
			r.restored.TaintedAt = version
			kept = append(kept, fmt.Sprintf("the taint of JWT key %s, set at %s", k.ID, text.Time(k.Since)))
		case r.restored.JWTKeys.Get(k.ID) == nil && r.restored.JWTKeys.countTainted() < maxTaintedJWTKeys:
			r.restored.JWTKeys = append(r.restored.JWTKeys, k)
		}
	}
	return kept
}

// keepCrossSigned copies the records that only a replaced state has.
func (r restoration) keepCrossSigned() {
	for _, c := range missingFrom(r.restored.CrossSigned, r.replaced.CrossSigned) {
		r.restored.AddCrossSigned(c)
	}
}

// keepPastTaints copies the rotations of a replaced state that tainted an authority which is not tainted in the
// restored one. A later restore may bring that authority back.
func (r restoration) keepPastTaints() {
	known := r.restored.Taints().Ever()
	for _, p := range r.replaced.Past.with(r.replaced.Rotation) {
		if slices.ContainsFunc(p.tainted(), func(key string) bool { return known[key] == nil }) {
			p.Paused = nil
			p.Overrides = nil
			p.Migration = nil
			p.dropControls()
			r.restored.Past = append(slices.Clip(r.restored.Past), p)
		}
	}
	r.restored.Past = r.restored.Past.trimmed(r.restored.Undo)
}

// keepBundleKey gives a restored state the bundle key and the key history of the state that it replaces, if those are
// later, because clients never go back to an earlier key. It returns a description of each key that it kept.
func (r restoration) keepBundleKey() (kept []string) {
	lastStatement := endorsement.History{r.replaced.History().Last()}.Marshal()
	lacksStatement := len(r.replaced.KeyHistory) > 0 && !bytes.Contains(r.restored.KeyHistory, lastStatement)
	if r.replaced.BundleKey == nil {
		return nil
	}
	isLater := r.restored.BundleKey == nil || (lacksStatement && r.replaced.Leads(r.restored.BundleKey.Pin()))
	if !isLater {
		return nil
	}
	if pin := r.replaced.BundleKey.Pin(); pin != r.restored.BundleKey.Pin() {
		kept = append(kept, "the bundle key "+pin)
	}
	if key := r.replaced.History().Last().Recovery; !bytes.Equal(key, r.restored.History().Last().Recovery) {
		kept = append(kept, "the recovery key "+trust.KeyFingerprint(key))
	}
	r.restored.BundleKey = r.replaced.BundleKey
	r.restored.KeyHistory = r.replaced.KeyHistory
	return kept
}

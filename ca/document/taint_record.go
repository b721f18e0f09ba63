package document

import (
	"time"

	"github.com/chancery-project/chancery/trust"
)

// RecordTaints sets TaintedAt if the document taints an authority or a JWT key that the previous version, before, did
// not. A tainted authority also taints all JWT keys, including those of the clusters. RecordTaints then records the
// changes to the fleet's JWT keys. It runs on every change, so that no caller can omit it.
func (d *Document) RecordTaints(before *Document) {
	for name, state := range d.Domains {
		old := before.Domains[name]
		var oldTaints map[string]*time.Time
		if old != nil {
			oldTaints = old.Authorities.Tainted()
		}
		for i := range state.Authorities {
			a := &state.Authorities[i]
			if a.Tainted == nil || oldTaints[a.TaintKey()] != nil {
				continue
			}
			state.TaintedAt = d.Version
			// An issuer that is renewed under a tainted root is no sign of another theft.
			if inherited := a.Kind == KindIssuer && oldTaints[string(KindRoot)+a.RootID()] != nil; !inherited {
				state.taintJWTKeys(*a.Tainted)
				state.Downstream.TaintJWTKeys()
			}
		}
		if old != nil && (state.JWTKeys.taintsMoreThan(old.JWTKeys) || state.Taints().exceeds(old.Taints())) {
			state.TaintedAt = d.Version
		}
		recordSharedJWTKeys(state, old, d.Version)
	}
}

// TaintedAt returns the version that last tainted an authority of a trust domain; 0 if none did.
func (d *Document) TaintedAt(td trust.Domain) uint64 { return d.OrEmpty(td).TaintedAt }

package document

import (
	"time"

	"github.com/chancery-project/chancery/trust"
)

// PublicBundleKey returns the key that agents pin, or nil.
func (s *DomainState) PublicBundleKey() []byte {
	if s.BundleKey == nil {
		return nil
	}
	return s.BundleKey.Public
}

// RecordTaints sets TaintedAt if the document taints an authority or a JWT key that the previous version, before, did
// not. A tainted authority also taints all JWT keys, including those of the clusters. RecordTaints then records the
// changes to the fleet's JWT keys. It runs on every change, so that no caller can omit it.
func (d *Document) RecordTaints(before *Document) {
	for name, state := range d.Domains {
		old := before.Domains[name]
		var oldTaints map[string]*time.Time
		if old != nil {
			oldTaints = old.Tainted()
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
				state.TaintClusterJWTKeys()
			}
		}
		if state.taintsJWTKey(old) || state.givesUpAuthority(old) {
			state.TaintedAt = d.Version
		}
		state.recordSharedJWTKeys(old, d.Version)
	}
}

// givesUpAuthority reports whether s treats an authority as compromised that before, which may be nil, did not. That
// includes a preempted successor, which is dropped without a taint of its own.
func (s *DomainState) givesUpAuthority(before *DomainState) bool {
	if before == nil {
		return false
	}
	known := before.EverTainted()
	for key := range s.EverTainted() {
		if known[key] == nil {
			return true
		}
	}
	return false
}

// Tainted returns when each tainted authority was tainted, by Authority.TaintKey.
func (s *DomainState) Tainted() map[string]*time.Time {
	all := map[string]*time.Time{}
	for i := range s.Authorities {
		if a := &s.Authorities[i]; a.Tainted != nil {
			all[a.TaintKey()] = a.Tainted
		}
	}
	return all
}

// TaintedAt returns the version that last tainted an authority of a trust domain; 0 if none did.
func (d *Document) TaintedAt(td trust.Domain) uint64 { return d.OrEmpty(td).TaintedAt }

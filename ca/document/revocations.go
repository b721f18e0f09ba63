package document

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust"
)

// MaxRevocations limits the revocations of a trust domain. A revocation of an identity is accepted beyond the limit,
// unless that many identities are revoked and not restored, because every workload's policies list those identities.
const MaxRevocations = 10_000

// maxActor limits the length of an actor's name.
const maxActor = 256

// expiryGrace is how long a revocation outlasts its certificates, so that verifiers with slow clocks still find them on
// a CRL.
const expiryGrace = time.Hour

// Revocations are the revocations of a lineage, oldest first.
type Revocations []Revocation

// NeedsResolved returns the document version that added the newest revocation. A replica that has searched its issuance
// log at that version or a later one has covered all revocations.
func (all Revocations) NeedsResolved() uint64 {
	var last uint64
	for _, r := range all {
		last = max(last, r.Version)
	}
	return last
}

// revokedIdentities returns the number of identities that are revoked and not restored.
func (all Revocations) revokedIdentities() int {
	inEffect := collect.Filter(all, func(r Revocation) bool { return r.SPIFFEID != "" && r.Restored == nil })
	return len(collect.Set(inEffect, func(r Revocation) string { return IdentityPath(r.SPIFFEID) }))
}

// unexpired removes the revocations whose certificates have all expired.
func (all Revocations) unexpired(now time.Time) Revocations {
	return slices.DeleteFunc(all, func(r Revocation) bool {
		return r.Until != nil && !now.Before(r.Until.Add(expiryGrace))
	})
}

// Revocations returns a trust domain's revocations. Callers must not change them.
func (d *Document) Revocations(td trust.Domain) []Revocation { return d.OrEmpty(td).Revocations }

// Revoke adds a revocation and gives it an ID. If an equal one is in effect, it returns that instead. It also removes
// expired revocations. The clock may be ahead, so it judges their expiry at earliest, the earliest that the true time
// can be.
func (d *Document) Revoke(td trust.Domain, r Revocation, earliest time.Time) (Revocation, error) {
	state := d.State(td)
	state.Revocations = state.Revocations.unexpired(earliest)
	// A node without a time covers everything issued so far, so repeating it revokes more.
	revokesMore := r.Node != "" && r.IssuedBefore == nil
	repeats := false
	for _, stored := range state.Revocations {
		if !stored.Predicate.Equal(&r.Predicate) || stored.Restored != nil {
			continue
		}
		repeats = true
		// The parent may later restore an identity, so its revocation cannot stand in for the cluster's own.
		fromParent := stored.SPIFFEID != "" && strings.HasPrefix(stored.Actor, ActorParent+", ")
		// The stored revocation may leave connections open that the new one closes: a superseded certificate may turn
		// out to be stolen. Or a scoped admin may lift it, but not the new one.
		storedIsWeaker := (r.Closes() && !stored.Closes()) || (stored.Scoped() && !r.Scoped())
		if !revokesMore && !fromParent && !storedIsWeaker {
			return stored, nil
		}
	}
	if len(r.Actor) > maxActor {
		return r, fmt.Errorf("the actor's name has %d bytes; the limit is %d", len(r.Actor), maxActor)
	}
	if r.SPIFFEID != "" && !repeats && state.Revocations.revokedIdentities() >= MaxRevocations {
		return r, fmt.Errorf(
			"the limit of %d revoked identities is reached: run `chancery restore SPIFFE-ID` for one whose service "+
				"account or registration is deleted", MaxRevocations)
	}
	if r.SPIFFEID == "" && len(state.Revocations) >= MaxRevocations {
		return r, fmt.Errorf(
			"the limit of %d revocations is reached: those by serial are removed once the certificate and its "+
				"renewals have expired, those by node or time after 90 days, and those of an identity 90 days "+
				"after `chancery restore`. An identity can still be revoked",
			len(state.Revocations))
	}
	b := make([]byte, 8)
	rand.Read(b) // never fails
	r.ID = hex.EncodeToString(b)
	r.Version = d.Version
	state.Revocations = append(state.Revocations, r)
	return r, nil
}

// Restore ends the revocation of an identity.
func (d *Document) Restore(td trust.Domain, id trust.ID, now time.Time) error {
	until := now.Add(ca.LeafTTLLimit)
	found := false
	state := d.State(td)
	for i := range state.Revocations {
		if r := &state.Revocations[i]; r.Names(id) && r.Restored == nil {
			r.Restored = &now
			r.Until = &until
			found = true
		}
	}
	if !found {
		return fmt.Errorf("%s is not revoked; `chancery revoke list` shows the revocations", id)
	}
	return nil
}

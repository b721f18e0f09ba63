package document

import (
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

// A scoped admin may lift only the revocations that scoped admins have made. A prefix of the actor marks those, so the
// mark needs no field and no new format. A revocation without the mark counts as an admin's. An admin who repeats a
// marked revocation adds a second one, which a restore from a backup then keeps like any other.

// scopedPrefix begins the actor of a scoped admin. No caller's name begins with it.
const scopedPrefix = "scoped, "

// ScopedActor returns the actor with which a scoped admin revokes and restores identities.
func ScopedActor(name string) string { return text.Clip(scopedPrefix+name, maxActor) }

// ActorName returns an actor without the mark of ScopedActor, and whether it has that mark.
func ActorName(actor string) (name string, scoped bool) {
	return strings.CutPrefix(actor, scopedPrefix)
}

// Author returns the name of the caller who made the revocation.
func (r *Revocation) Author() string { return strings.TrimPrefix(r.Actor, scopedPrefix) }

// Scoped reports whether a scoped admin of this CA made the revocation of an identity.
func (r *Revocation) Scoped() bool { return strings.HasPrefix(r.Actor, scopedPrefix) }

// CheckScopedRestore returns an error if an identity has a revocation that a scoped admin may not lift.
func CheckScopedRestore(all []Revocation, id trust.ID) error {
	if slices.ContainsFunc(all, func(r Revocation) bool { return r.Names(id) && r.Restored == nil && !r.Scoped() }) {
		return fmt.Errorf("only an admin may lift this revocation of %s; ask one to run `chancery restore %[1]s`", id)
	}
	return nil
}

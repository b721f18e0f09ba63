package closures

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/trust"
)

// This file applies the revocations of identities to JWT-SVIDs.

// Known reports whether the list comes from a server, in this process or an earlier one.
func (l *List) Known() bool { return l.bundle != nil }

// Blocks reports whether an identity of this CA is revoked and not restored.
func (l *List) Blocks(id trust.ID) bool {
	_, listed := slices.BinarySearch(l.Paths, id.Path())
	return listed && l.bundle.Of(id.Domain()) != nil
}

// PrecedesRestore reports whether a token with a subject and a claim iat is from before that identity was restored.
//
// The claim has whole seconds, so a token from the second of the restore counts as later. A server does not restore an
// identity within the second of its revocation. A restore that is dated in the future comes from a wrong clock. It
// would cover every new token, so it covers none.
func (l *List) PrecedesRestore(id trust.ID, issued time.Time) bool {
	restored, has := l.cutoffs[subject{path: id.Path()}]
	return has && l.bundle.Of(id.Domain()) != nil && issued.Unix() < restored.Unix() &&
		!clock.Future(restored, time.Now())
}

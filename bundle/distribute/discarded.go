package distribute

import (
	"maps"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/collect"
)

// unusedIssuers finds the issuers of this CA that have never signed. Once such an issuer is discarded, the parent's
// copy of its CRL must not be served. No leaf needs it, and it may be older than the last one that agents got from this
// CA, so that they would refuse every update.
//
// The document records the successors of aborted rotations. Other prepared issuers are known only to the process that
// has seen them.
type unusedIssuers struct {
	prepared map[string]time.Time // when each expires, by ID
}

// update notes the prepared issuers of a state, and returns the IDs of all unused ones. restore is the last one, or
// nil. An issuer from before it never counts, because it may have signed after the backup.
func (u *unusedIssuers) update(s *document.DomainState, restore *document.Import, now time.Time) map[string]bool {
	fromBackup := func(t time.Time) bool { return restore != nil && t.Before(restore.Time) }
	maps.DeleteFunc(u.prepared, func(_ string, expires time.Time) bool { return now.After(expires) })
	for a := range s.Authorities.OfKind(document.KindIssuer) {
		if a.State != document.StatePrepared || a.Retired != nil || fromBackup(a.Created) {
			delete(u.prepared, a.ID)
		} else if cert, err := a.X509(); err == nil {
			u.prepared = collect.Put(u.prepared, a.ID, cert.NotAfter)
		}
	}
	ids := map[string]bool{}
	for id := range u.prepared {
		ids[id] = true
	}
	for i := range s.Past {
		if r := &s.Past[i]; r.Outcome == document.OutcomeAborted && !r.HasSigned() && !fromBackup(r.Started) {
			ids[r.ToIssuer] = true
		}
	}
	return ids
}

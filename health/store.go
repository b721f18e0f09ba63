package health

import (
	"cmp"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
)

// Thresholds for the store.
const (
	downStore      = 5 * time.Minute // equal to failCRL, because revocation fails meanwhile
	lostReplica    = time.Hour
	maxReplicaSkew = time.Minute // how far another replica's clock may be ahead
)

// judgeStore reports an unavailable store, and replicas that are silent or behind.
func (s *State) judgeStore() (all []Finding) {
	st := s.Store
	if st == nil {
		return nil
	}
	all = s.judgeConfirmation(st)
	for i := range st.Replicas {
		if r := &st.Replicas[i]; !r.Own {
			all = append(all, s.judgeReplica(st, r)...)
		}
	}
	return all
}

// judgeConfirmation reports a store that has not confirmed the document recently. Revocations and issuer renewals fail
// meanwhile, so it is critical after downStore, or once the issuer is due for renewal.
func (s *State) judgeConfirmation(st *Store) []Finding {
	since := s.Time.Sub(*cmp.Or(st.Confirmed, s.Started, &s.Time))
	subject := "store " + st.Location
	switch {
	case since > Grace("store.down") || st.Error != "":
		f := Found("store.down", CriticalIf(since > downStore || s.renewalDue()), subject,
			"has not confirmed the authority document for %s: %s", Span(since), cmp.Or(st.Error, "it does not respond"))
		if s.NotReady == "" {
			f.Meaning += " Issuance continues until the issuer expires, or for up to an hour during a root rotation."
		} else { // the server is not ready, as after a rollback of the store
			f.Remedy = "Follow `server.not-ready`. Do not restart the server, which may have the only copy of the " +
				"newest state in memory. `chancery state export -o FILE` saves it."
		}
		return []Finding{f}
	case st.Confirmed == nil && s.Running:
		return []Finding{Found("store.down", Unknown, subject, "has not confirmed the authority document yet")}
	}
	return nil
}

// renewalDue reports whether the active issuer is past half of its lifetime.
func (s *State) renewalDue() bool {
	for i := range s.Certs {
		if c := &s.Certs[i]; c.Kind == KindIssuer && c.InUse && s.Time.After(c.NotBefore.Add(c.lifetime()/2)) {
			return true
		}
	}
	return false
}

// judgeReplica reports another replica whose status record is invalid, missing, old, dated in the future, or behind.
func (s *State) judgeReplica(st *Store, r *Replica) (all []Finding) {
	subject := "replica " + r.Name
	if r.Failure != "" {
		all = append(all, Found("replica.refused", Warning, subject, "has an invalid status record: %s", r.Failure))
	}
	if r.DeclaredDead != nil || s.Starting() { // at the start, the status records may not have been read yet
		return all
	}
	switch {
	case r.Seen != nil && s.distrustsClocks(st, r): // the record's age is unknown
	case r.Seen == nil:
		all = append(all, Found("replica.gone", Warning, subject, "is registered but has never reported"))
	case s.Time.Sub(*r.Seen) > Grace("replica.gone"):
		severity := CriticalIf(s.Time.Sub(*r.Seen) > lostReplica && s.renewalDue())
		all = append(all, Found("replica.gone", severity, subject, "last reported %s ago", Span(s.Time.Sub(*r.Seen))))
	case r.Seen.Sub(s.Time) > maxReplicaSkew:
		all = append(all, Found("clock.behind", Warning, subject,
			"last reported at %s, but it is %s here; its clock was ahead, or this one is behind", text.Time(*r.Seen),
			text.Time(s.Time)))
	case s.missedLastChange(st, r):
		all = append(all, Found("replica.behind", Warning, subject, "has version %d of the document; the newest is %d",
			r.Acknowledged, s.Document.Version))
	}
	return all
}

// ClockOf returns the subject of findings about the clock of a replica, or of clock.Store.
func ClockOf(witness string) string { return "clock of " + clock.Dissenter{Witness: witness}.Name() }

// distrustsClocks reports whether the server has found that its own clock or a replica's is not to be trusted.
func (s *State) distrustsClocks(st *Store, r *Replica) bool {
	return slices.ContainsFunc(s.Reported, func(f Finding) bool {
		if f.ID != "clock.wrong" && f.ID != "clock.disputed" {
			return false
		}
		return f.Subject == ClockOf(r.Name) || f.Subject == ClockOf(st.Replica)
	})
}

// missedLastChange reports whether a replica has not acknowledged the newest document, although that has been unchanged
// for the grace period. The state alone shows no more than that. A running server reports the other cases itself:
// replicas that are behind while the document keeps changing, or that have acknowledged nothing since their start.
func (s *State) missedLastChange(st *Store, r *Replica) bool {
	behind := s.Document != nil && r.Acknowledged > 0 && r.Acknowledged < s.Document.Version
	return behind && st.Changed != nil && s.Time.Sub(*st.Changed) > Grace("replica.behind")
}

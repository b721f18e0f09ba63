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

// Store is the state of the store and of the replicas that share it.
type Store struct {
	Kind      string     `json:"kind"`  // "sqlite", "postgres" or "kubernetes"
	Location  string     `json:"place"` // where the store is, for messages
	Replica   string     `json:"replica"`
	Confirmed *time.Time `json:"confirmed,omitempty"` // when it last confirmed that the document is current
	Error     string     `json:"error,omitempty"`     // of the last call
	Changed   *time.Time `json:"changed,omitempty"`   // when this server loaded or wrote the current version
	Leader    string     `json:"driver,omitempty"`    // the leader
	Replicas  []Replica  `json:"replicas"`
	Imported  *time.Time `json:"imported,omitempty"` // when the document was last restored from an export
	By        string     `json:"importedBy,omitempty"`
}

// StoreSQLite is the kind of store that only one server can use.
const StoreSQLite = "sqlite"

// Replica is one of the servers that share a store.
type Replica struct {
	Name         string     `json:"name"`
	LogID        uint32     `json:"logId"`
	LogKey       string     `json:"logKey,omitempty"`
	Own          bool       `json:"own"`
	IsLeader     bool       `json:"drives"`         // it is the leader
	Seen         *time.Time `json:"seen,omitempty"` // by its own clock
	Acknowledged uint64     `json:"acknowledged"`   // the document version that it uses; 0 if unknown
	DeclaredDead *time.Time `json:"declaredDead,omitempty"`
	LogSize      *int64     `json:"logEntries,omitempty"`     // as last reported
	Format       uint32     `json:"documentFormat,omitempty"` // the highest that it reads
	Failure      string     `json:"trouble,omitempty"`        // why its status record is invalid
}

// storeCheck judges a store and the replicas that share it.
type storeCheck struct {
	at          moment
	store       *Store    // nil if the state has none
	document    *Document // likewise
	serverReady bool
	renewalDue  bool      // the active issuer is past half of its lifetime
	reported    []Finding // of the server's components
}

// judge reports an unavailable store, and replicas that are silent or behind.
func (c storeCheck) judge() (all []Finding) {
	st := c.store
	if st == nil {
		return nil
	}
	all = c.judgeConfirmation()
	for i := range st.Replicas {
		if r := &st.Replicas[i]; !r.Own {
			all = append(all, c.judgeReplica(r)...)
		}
	}
	return all
}

// judgeConfirmation reports a store that has not confirmed the document recently. Revocations and issuer renewals fail
// meanwhile, so it is critical after downStore, or once the issuer is due for renewal.
func (c storeCheck) judgeConfirmation() []Finding {
	st := c.store
	since := c.at.now.Sub(*cmp.Or(st.Confirmed, c.at.started, &c.at.now))
	subject := "store " + st.Location
	switch {
	case since > Grace("store.down") || st.Error != "":
		f := Found("store.down", CriticalIf(since > downStore || c.renewalDue), subject,
			"has not confirmed the authority document for %s: %s", Span(since), cmp.Or(st.Error, "it does not respond"))
		if c.serverReady {
			f.Meaning += " Issuance continues until the issuer expires, or for up to an hour during a root rotation."
		} else { // the server is not ready, as after a rollback of the store
			f.Remedy = "Follow `server.not-ready`. Do not restart the server, which may have the only copy of the " +
				"newest state in memory. `chancery state export -o FILE` saves it."
		}
		return []Finding{f}
	case st.Confirmed == nil && c.at.running:
		return []Finding{Found("store.down", Unknown, subject, "has not confirmed the authority document yet")}
	}
	return nil
}

// judgeReplica reports another replica whose status record is invalid, missing, old, dated in the future, or behind.
func (c storeCheck) judgeReplica(r *Replica) (all []Finding) {
	subject := "replica " + r.Name
	if r.Failure != "" {
		all = append(all, Found("replica.refused", Warning, subject, "has an invalid status record: %s", r.Failure))
	}
	if r.DeclaredDead != nil || c.at.starting { // at the start, the status records may not have been read yet
		return all
	}
	switch {
	case r.Seen != nil && c.distrustsClocks(r): // the record's age is unknown
	case r.Seen == nil:
		all = append(all, Found("replica.gone", Warning, subject, "is registered but has never reported"))
	case c.at.now.Sub(*r.Seen) > Grace("replica.gone"):
		severity := CriticalIf(c.at.now.Sub(*r.Seen) > lostReplica && c.renewalDue)
		all = append(all, Found("replica.gone", severity, subject, "last reported %s ago", Span(c.at.now.Sub(*r.Seen))))
	case r.Seen.Sub(c.at.now) > maxReplicaSkew:
		all = append(all, Found("clock.behind", Warning, subject,
			"last reported at %s, but it is %s here; its clock was ahead, or this one is behind", text.Time(*r.Seen),
			text.Time(c.at.now)))
	case c.missedLastChange(r):
		all = append(all, Found("replica.behind", Warning, subject, "has version %d of the document; the newest is %d",
			r.Acknowledged, c.document.Version))
	}
	return all
}

// ClockOf returns the subject of findings about the clock of a replica, or of clock.Store.
func ClockOf(witness string) string { return "clock of " + clock.Dissenter{Witness: witness}.Name() }

// distrustsClocks reports whether the server has found that its own clock or a replica's is not to be trusted.
func (c storeCheck) distrustsClocks(r *Replica) bool {
	return slices.ContainsFunc(c.reported, func(f Finding) bool {
		if f.ID != "clock.wrong" && f.ID != "clock.disputed" {
			return false
		}
		return f.Subject == ClockOf(r.Name) || f.Subject == ClockOf(c.store.Replica)
	})
}

// missedLastChange reports whether a replica has not acknowledged the newest document, although that has been unchanged
// for the grace period. The state alone shows no more than that. A running server reports the other cases itself:
// replicas that are behind while the document keeps changing, or that have acknowledged nothing since their start.
func (c storeCheck) missedLastChange(r *Replica) bool {
	behind := c.document != nil && r.Acknowledged > 0 && r.Acknowledged < c.document.Version
	changed := c.store.Changed
	return behind && changed != nil && c.at.now.Sub(*changed) > Grace("replica.behind")
}

package recovery

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

// Loss is a change that a restore undoes.
type Loss struct {
	Text string // with the remedy
	Kind LossKind
}

// LossKind says how much a loss matters.
type LossKind int

// The kinds of losses.
const (
	OfAdmin    LossKind = iota // a change that an admin or a machine must repeat
	OfIssuer                   // the servers replace an issuer by themselves
	Superseded                 // the backup has removed it on purpose
)

// Losses lists what replacing a state with next undoes. next is the result of Merge for the backup.
func Losses(has State, backup, next *document.Document, now time.Time) []Loss {
	relation := Compare(has.Document, backup)
	all := dropped(has.Document, next, relation.Precedes(), now)
	if relation.Precedes() {
		return all
	}
	all = append(all, changed(has.Document, next)...)
	for _, what := range returning(has, next, relation, now) {
		all = append(all, Loss{what, OfAdmin})
	}
	return all
}

// dropped lists what has contains and next lacks. superseded says that next descends from has.
func dropped(has, next *document.Document, superseded bool, now time.Time) (all []Loss) {
	add := func(kind LossKind, remedy, format string, args ...any) {
		if superseded || kind == Superseded {
			kind, remedy = Superseded, ", which was removed before the backup"
		}
		all = append(all, Loss{fmt.Sprintf(format, args...) + remedy, kind})
	}
	for _, name := range slices.Sorted(maps.Keys(has.Domains)) {
		old, state := has.Domains[name], next.Domains[name]
		if state == nil {
			add(OfAdmin, "", "trust domain %s", name)
			continue
		}
		tainted := state.EverTainted()
		for _, a := range old.Authorities {
			if state.Get(a.Kind, a.ID) != nil || a.Ended(now) || tainted[taintKey(a)] != nil {
				continue
			}
			kind := OfAdmin
			if a.Kind == document.KindIssuer {
				kind = OfIssuer
			}
			add(kind, "", "%s %s (%s) of %s", a.Kind, a.ID, a.State, cmp.Or(a.Domain, old.Domain, name))
		}
		if had, gets := old.PublicBundleKey(), state.PublicBundleKey(); had != nil && gets != nil &&
			!state.Leads(old.BundleKey.Pin()) {
			kind := OfAdmin
			if recoveredSince(next, has, name) {
				kind = Superseded
			}
			add(kind, ": agents that pinned it reject roots and CRLs signed by "+trust.KeyFingerprint(gets),
				"the bundle key %s", trust.KeyFingerprint(had))
		}
		if old.Followed != nil && state.Followed == nil {
			add(OfAdmin, ": follow it again", "SPIRE's bundle")
		}
	}
	for _, name := range onlyIn(has.Foreign, next.Foreign) {
		add(OfAdmin, importAgain, lostBundle, name)
	}
	for _, name := range slices.Sorted(maps.Keys(has.Machines)) {
		switch old, m := has.Machines[name], next.Machines[name]; {
		case old.Expired(now) || m != nil && m.UID == old.UID:
		case evicted(next, old):
			add(Superseded, "", lostMachine, name)
		case m == nil:
			add(OfAdmin, enrollAgain, lostMachine, name)
		default:
			add(OfAdmin, replaceKey, lostMachineKey, name)
		}
	}
	for _, id := range onlyIn(has.Registrations, next.Registrations) {
		add(OfAdmin, createAgain, lostRegistration, id, has.Registrations[id].Path)
	}
	return all
}

// Texts that the audit log's list has too.
const (
	lostMachine      = "the enrollment of machine %s"
	enrollAgain      = ": enroll it again"
	lostMachineKey   = "the key of machine %s"
	replaceKey       = ": evict it, and enroll it again"
	lostRegistration = "registration %s (%s)"
	createAgain      = ": create it again"
	lostEviction     = "the eviction of machine %s: evict it again"
	lostDeletion     = "the deletion of registration %s (%s): delete it again"
	lostRestoration  = "the restoration of %s: restore it again"
	lostBundle       = "the bundle of trust domain %s"
	importAgain      = ": import it again, unless it has an endpoint"
	lostBundleUpdate = "the update of the bundle of trust domain %s, whose earlier keys are trusted again" + importAgain
	lostMigration    = "the migration to trust domain %s: every identity gets its name in %s back, and certificates " +
		"with the new name are rejected. Migrate again, or keep the old name in policies and at federated peers"
)

// returning lists what next brings back although has removed it, or may have.
func returning(has State, next *document.Document, relation Relation, now time.Time) (all []string) {
	for _, name := range slices.Sorted(maps.Keys(next.Domains)) {
		old, state := has.Domains[name], next.Domains[name]
		if old == nil {
			continue
		}
		revocations := revocationsByID(state)
		for _, r := range old.Revocations {
			if n := revocations[r.ID]; n != nil && r.Restored != nil && n.Restored == nil {
				all = append(all, fmt.Sprintf(lostRestoration, r.Predicate.String()))
			}
		}
		for _, p := range old.Past {
			removed := p.Phase == document.PhaseRetire && old.Get(document.KindRoot, p.FromRoot) == nil
			if removed && state.Get(document.KindRoot, p.FromRoot) != nil {
				all = append(all, fmt.Sprintf("the removal of root %s: workloads reject certificates under it until their "+
					"agents have reconnected", p.FromRoot))
			}
		}
		if old.Followed == nil && state.Followed != nil {
			all = append(all, "the removal of SPIRE's bundle, if it was dropped: drop it again")
		}
	}
	for _, name := range onlyIn(next.Foreign, has.Foreign) {
		all = append(all, fmt.Sprintf("the removal of trust domain %s, if it was forgotten: forget it again", name))
	}
	if has.Partial {
		return all
	}
	// A state that was restored from an earlier backup never had what was created after that backup.
	had := func(created time.Time) bool {
		return relation == Later || has.Imported == nil || !created.After(has.Imported.Exported)
	}
	doubt := ", unless that state never had it"
	if relation == Later {
		doubt = ""
	}
	for _, name := range onlyIn(next.Machines, has.Machines) {
		if m := next.Machines[name]; had(m.Enrolled) && !m.Expired(now) {
			all = append(all, fmt.Sprintf(lostEviction, name)+doubt)
		}
	}
	for _, name := range onlyIn(next.Evictions, has.Evictions) {
		if had(next.Evictions[name].Time) {
			all = append(all, fmt.Sprintf("the permission for machine %s to enroll again: allow it again", name)+doubt)
		}
	}
	for _, id := range onlyIn(next.Registrations, has.Registrations) {
		if r := next.Registrations[id]; had(r.Created) {
			all = append(all, fmt.Sprintf(lostDeletion, id, r.Path)+doubt)
		}
	}
	return all
}

// onlyIn returns the sorted keys of a that b lacks.
func onlyIn[T any](a, b map[string]*T) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(a)), func(key string) bool { return b[key] != nil })
}

// Lacks returns what a backup has and a state lacks, or "" if an export of the state may replace that backup.
func Lacks(state, backup *document.Document, now time.Time) string {
	relation := Compare(backup, state)
	switch {
	case relation == Unrelated:
		return "that backup is of another CA"
	case relation == Forked:
		return "the state does not descend from that backup"
	case backup.Version > state.Version:
		return "that backup is later"
	}
	for _, name := range slices.Sorted(maps.Keys(state.Domains)) {
		s, old := state.Domains[name], backup.Domains[name]
		if old == nil {
			continue
		}
		if back := revived(s, old); len(back) > 0 {
			return fmt.Sprintf("the state lacks the taint of %s %s", back[0].Kind, back[0].ID)
		}
		for _, k := range s.PublishedJWTKeys() {
			if was := old.JWTKey(k.ID); was != nil && was.State == document.JWTTainted {
				return "the state lacks the taint of JWT key " + k.ID
			}
		}
		if missing := missingRevocations(s, old, now); len(missing) > 0 {
			return "the state lacks " + describeRevocation(missing[0])
		}
	}
	for name, m := range state.Machines {
		if evicted(backup, m) {
			return "the state lacks the eviction of machine " + name
		}
	}
	for _, loss := range dropped(backup, state, relation.Precedes(), now) {
		if loss.Kind == OfAdmin {
			return "the state lacks " + loss.Text
		}
	}
	return ""
}

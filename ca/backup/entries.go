package backup

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// This file has the rules for revocations, machines and registrations. A rule function gets a pair p in a restore: p.d
// and p.s are the result, which begins as the backup, and p.other and p.theirs are the state that it replaces. In the
// recovery from a theft it gets a stolenState t. The type rule says when each kind of function runs.

// keepRevocations adds the revocations that only the other state has. It reports those that are in effect, but also
// adds those that seem to have expired, because nothing checks this clock. A server prunes them later.
func keepRevocations(p *pair) {
	for _, r := range missingRevocations(p, p.now) {
		p.keep("%s", describeRevocation(r))
	}
	p.s.Revocations = append(p.s.Revocations, missingRevocations(p, time.Time{})...)
}

func lacksRevocation(p *pair) string {
	if missing := missingRevocations(p, p.now); len(missing) > 0 {
		return describeRevocation(missing[0])
	}
	return ""
}

// missingRevocations returns the revocations that only the other state has, unless their certificates have expired.
func missingRevocations(p *pair, now time.Time) []document.Revocation {
	have := revocationsByID(p.s)
	return collect.Filter(p.theirs.Revocations, func(r document.Revocation) bool {
		return have[r.ID] == nil && (r.Until == nil || now.Before(*r.Until))
	})
}

func revocationsByID(s *document.DomainState) map[string]*document.Revocation {
	all := map[string]*document.Revocation{}
	for i := range s.Revocations {
		all[s.Revocations[i].ID] = &s.Revocations[i]
	}
	return all
}

func describeRevocation(r document.Revocation) string {
	return fmt.Sprintf("the revocation of %s by %s at %s", r.Predicate.String(), r.Actor, text.Time(r.Time))
}

// loseRestorations reports the identities that were restored after the backup, and are now revoked again.
func loseRestorations(p *pair) {
	have := revocationsByID(p.s)
	for _, r := range p.theirs.Revocations {
		if own := have[r.ID]; own != nil && r.Restored != nil && own.Restored == nil {
			p.undone(OfAdmin, lostRestoration, r.Predicate.String())
		}
	}
}

func listRevocations(t *stolenState) {
	for _, r := range t.s.Revocations {
		t.changed(r.Time, "%s revoked %s", r.Actor, r.Predicate.String())
		if r.Restored != nil {
			t.changed(*r.Restored, "the revocation of %s was lifted", r.Predicate.String())
		}
	}
}

// keepUsedTokens adds the other state's used tokens, so that none can enroll a machine again.
func keepUsedTokens(p *pair) {
	document.KeepExport(p.d, &document.Document{UsedTokens: p.other.UsedTokens})
}

// keepBans adds the other state's Evictions, which keep evicted machines from enrolling again.
func keepBans(p *pair) {
	if !p.relation.Precedes() { // a later backup lacks only those that an admin has lifted
		p.kept = append(p.kept, document.KeepExport(p.d, &document.Document{Evictions: p.other.Evictions})...)
	}
}

// losePermissions reports the bans on enrolling that an admin has lifted, and that the restore brings back.
func losePermissions(p *pair) {
	for _, name := range onlyIn(p.d.Evictions, p.other.Evictions) {
		p.entryReturns(p.d.Evictions[name].Time, "the permission for machine %s to enroll again: allow it again", name)
	}
}

func listEvictions(t *stolenState) {
	for name, e := range t.d.Evictions {
		t.changed(e.Time, "machine %s was evicted", name)
	}
}

// keepEvictions removes the machines that were evicted. An eviction is recorded as a used token, and keepUsedTokens has
// already merged those of both states. A stored state may lack that record, so a machine also counts as evicted if a
// descendant of the backup lacks it.
func keepEvictions(p *pair) {
	d := p.d
	for _, name := range slices.Sorted(maps.Keys(d.Machines)) {
		m := d.Machines[name]
		inOther := p.other.Machines[name]
		otherLacks := inOther == nil || inOther.UID != m.UID
		removed := p.relation == Later && !p.other.Partial && otherLacks && !m.Expired(p.now)
		if !removed && !evicted(d, m) {
			continue
		}
		d.UsedTokens = collect.Put(d.UsedTokens, rows.EvictedID(m.UID), rows.EvictedUntil(m, p.now))
		delete(d.Machines, name)
		p.keep("the eviction of machine %s", name)
	}
}

// evicted reports whether d records the eviction of an enrollment.
func evicted(d *document.Document, m *document.Machine) bool {
	_, ok := d.UsedTokens[rows.EvictedID(m.UID)]
	return ok
}

func lacksEviction(p *pair) string {
	for name, m := range p.d.Machines {
		if evicted(p.other.Document, m) {
			return "the eviction of machine " + name
		}
	}
	return ""
}

// loseMachines reports the enrollments and changes of machines that the restore drops, and the machines that it brings
// back.
func loseMachines(p *pair) {
	for _, name := range slices.Sorted(maps.Keys(p.other.Machines)) {
		old := p.other.Machines[name]
		switch m := p.d.Machines[name]; {
		case m != nil && m.UID == old.UID:
			if m.Path != old.Path || m.Group != old.Group || !slices.Equal(m.Selectors, old.Selectors) {
				p.undone(OfAdmin, "the change of machine %s, which gets the identity %s again"+replaceKey, name, m.Path)
			}
		case old.Expired(p.now): // no loss
		case evicted(p.d, old):
			p.missing(Superseded, "", lostMachine, name)
		case m == nil:
			p.missing(OfAdmin, enrollAgain, lostMachine, name)
		default:
			p.missing(OfAdmin, replaceKey, lostMachineKey, name)
		}
	}
	for _, name := range onlyIn(p.d.Machines, p.other.Machines) {
		if m := p.d.Machines[name]; !m.Expired(p.now) {
			p.entryReturns(m.Enrolled, lostEviction, name)
		}
	}
}

func listMachines(t *stolenState) {
	for name, m := range t.d.Machines {
		t.changed(m.Enrolled, "machine %s enrolled as %s", name, m.Path)
	}
}

// loseRegistrations reports the registrations that were created, updated or deleted after the backup.
func loseRegistrations(p *pair) {
	has := p.other.Registrations
	next := p.d.Registrations
	for _, id := range onlyIn(has, next) {
		p.missing(OfAdmin, createAgain, lostRegistration, id, has[id].Path)
	}
	for _, id := range differing(has, next, sameRegistration) {
		p.undone(OfAdmin, "the update of registration %s (%s): update it again", id, has[id].Path)
	}
	for _, id := range onlyIn(next, has) {
		p.entryReturns(next[id].Created, lostDeletion, id, next[id].Path)
	}
}

// sameRegistration reports whether two registrations are equal apart from their creation times.
func sameRegistration(a, b *document.Registration) bool {
	x := *a
	x.Created = b.Created
	return reflect.DeepEqual(&x, b)
}

func listRegistrations(t *stolenState) {
	for id, r := range t.d.Registrations {
		t.changed(r.Created, "registration %s for %s was created", id, r.Path)
		if at, updated := rows.UpdatedAt(t.d, id); updated {
			t.changed(at, "registration %s for %s was updated, and is now for %q on %s", id, r.Path, r.Selectors,
				cmp.Or(r.Machine, "group "+r.Group))
		}
	}
}

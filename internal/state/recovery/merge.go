package recovery

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/lib/pki"
	"github.com/chancery-project/chancery/internal/lib/text"
	"github.com/chancery-project/chancery/internal/machines/rows"
	"github.com/chancery-project/chancery/trust"
)

// State is a document with its entries inline.
type State struct {
	*document.Document
	Name    string // for messages, such as "the stored state"
	Partial bool   // its machines and registrations could not be read
}

// Merge returns base as the first version of a new epoch, above seen and all the states. The result also has the
// taints, revocations, evictions and newer federated bundles of the others, which kept describes. Merge changes none of
// its arguments.
func Merge(
	base *document.Document, seen uint64, by document.Import, others ...State,
) (next *document.Document, kept []string, err error) {
	merged := base.Clone()
	for _, other := range others {
		seen = max(seen, other.Version)
		if err := checkBundleKeys(base, other); err != nil {
			return nil, nil, err
		}
		authorities, err := keepAuthorities(merged, other)
		if err != nil {
			return nil, nil, err
		}
		keepLastCRLs(merged, other.Document)
		relation := Compare(other.Document, base)
		refusals := *other.Document
		if relation.Precedes() { // an admin has lifted the blocks that base lacks
			refusals.Evictions = nil
		}
		kept = slices.Concat(kept, authorities, document.KeepExport(merged, &refusals),
			keepRevocations(merged, other.Document, by.Time), keepEvictions(merged, other, relation, by.Time),
			keepClusters(merged, other.Document, relation), keepFederated(merged, other.Document, relation),
			keepReplicas(merged, other.Document, relation, by.Time))
	}
	replaceFleetKeys(merged, others)
	expireClusterTokens(merged, by.Time)
	if next, err = merged.ReissueBy(seen, by); err != nil {
		return nil, nil, err
	}
	for name, state := range next.Domains {
		had := revocationsByID(base.Domains[name])
		for i := range state.Revocations {
			if r := &state.Revocations[i]; had[r.ID] == nil { // every replica must search its log for it
				r.Version = next.Version
			}
		}
	}
	return next, kept, nil
}

// VersionAt returns a version whose epoch counts minutes. Agents and surviving volumes may have seen an earlier restore
// that the backup predates. If nothing remembers that restore, only the clock orders the two.
func VersionAt(now time.Time) uint64 {
	return uint64(max(0, now.Sub(time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC))/time.Minute)) << 32
}

// checkBundleKeys refuses to undo a recovery without a ticket. After one with a ticket, document.KeepExport follows the
// key history to the new bundle key.
func checkBundleKeys(base *document.Document, other State) error {
	for name, own := range base.Domains {
		theirs := other.Domains[name]
		if theirs == nil || own.BundleKey == nil || own.SharesBundleKey(theirs) {
			continue
		}
		if recoveredSince(other.Document, base, name) {
			return fmt.Errorf("the result would use bundle key %s, from before the theft that %s has recovered from; "+
				"restore a backup that was made after the recovery (docs/reference/stolen-server.md)",
				own.BundleKey.Pin(), other.Name)
		}
	}
	return nil
}

// keepAuthorities gives d the authorities of other where its own would undo a part of a rotation for a compromised key.
// A taint alone is not enough: a tainted root is trusted, and a tainted issuer signs, until they are replaced.
func keepAuthorities(d *document.Document, other State) (kept []string, err error) {
	for _, name := range slices.Sorted(maps.Keys(d.Domains)) {
		own, theirs := d.Domains[name], other.Domains[name]
		back := revived(own, theirs)
		if len(back) == 0 {
			continue
		}
		if also := revived(theirs, own); len(also) > 0 {
			return nil, fmt.Errorf("the backup uses %s %s, which %s has tainted, and that state uses %s %s, which the "+
				"backup has tainted; restore a backup that has neither", back[0].Kind, back[0].ID, other.Name,
				also[0].Kind, also[0].ID)
		}
		state := other.Clone().Domains[name]
		state.Revocations, state.BundleKey, state.KeyHistory = own.Revocations, own.BundleKey, own.KeyHistory
		d.Domains[name] = state
		keepJoins(state, own, Forked) // own may have these from another state
		keepForgotten(state, own)
		if key, err := trust.ParseDomain(name); err == nil && d.Of(own.Present(key)) == nil {
			return nil, fmt.Errorf("the backup uses %s %s, which %s has tainted, and that state has no root for "+
				"trust domain %s; restore a later backup", back[0].Kind, back[0].ID, other.Name, own.Present(key))
		}
		document.KeepExport(d, &document.Document{Domains: map[string]*document.DomainState{name: own}})
		tainted := theirs.EverTainted()
		for _, a := range back {
			kept = append(kept,
				fmt.Sprintf("the taint of %s %s, set at %s", a.Kind, a.ID, text.Time(*tainted[taintKey(a)])))
		}
		kept = append(kept, fmt.Sprintf("the roots, issuers, JWT keys and rotations of %s, because those of the "+
			"backup are compromised", other.Name))
	}
	return kept, nil
}

// revived returns the authorities that other has tainted, and that s trusts more than other does. other may be nil.
func revived(s, other *document.DomainState) (all []document.Authority) {
	if other == nil {
		return nil
	}
	own, tainted := s.EverTainted(), other.EverTainted()
	for _, a := range s.Authorities {
		if tainted[taintKey(a)] == nil {
			continue
		}
		// A rotation names only the latest issuer under a compromised root; the root's taint covers the earlier ones.
		known := own[taintKey(a)] != nil ||
			a.State == document.StateRetiring && own[string(document.KindRoot)+a.RootID()] != nil
		there := other.Get(a.Kind, a.ID)
		activeOnlyHere := there != nil && a.State == document.StateActive && there.State != a.State
		if !known || there == nil || activeOnlyHere {
			all = append(all, a)
		}
	}
	return all
}

func taintKey(a document.Authority) string { return string(a.Kind) + a.ID }

// keepLastCRLs gives d's plugged-in issuers the later CRLs that other has stored. If an issuer's files were replaced
// since the backup, its key is gone, and the backup's CRL would lift every later revocation.
func keepLastCRLs(d, other *document.Document) {
	for name, state := range d.Domains {
		if other.Domains[name] == nil {
			continue
		}
		for i := range state.Authorities {
			own := &state.Authorities[i]
			theirs := other.Domains[name].Get(own.Kind, own.ID)
			if theirs != nil && pki.CRLNumber(pki.ParseCRL(theirs.CRL)) > pki.CRLNumber(pki.ParseCRL(own.CRL)) {
				own.CRL = theirs.CRL
			}
		}
	}
}

// keepRevocations adds to d the revocations that only other has.
func keepRevocations(d, other *document.Document, now time.Time) (kept []string) {
	for _, name := range slices.Sorted(maps.Keys(d.Domains)) {
		state := d.Domains[name]
		for _, r := range missingRevocations(state, other.Domains[name], now) {
			state.Revocations, kept = append(state.Revocations, r), append(kept, describeRevocation(r))
		}
	}
	return kept
}

// missingRevocations returns the revocations of other that s lacks, except those whose certificates have expired.
func missingRevocations(s, other *document.DomainState, now time.Time) (all []document.Revocation) {
	if other == nil {
		return nil
	}
	have := revocationsByID(s)
	for _, r := range other.Revocations {
		if have[r.ID] == nil && (r.Until == nil || now.Before(*r.Until)) {
			all = append(all, r)
		}
	}
	return all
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

// keepEvictions removes the machines that were evicted. d already has the used tokens of other, which record that.
// Earlier releases wrote no such record, so a machine that a descendant lacks counts as evicted too.
func keepEvictions(d *document.Document, other State, relation Relation, now time.Time) (kept []string) {
	for _, name := range slices.Sorted(maps.Keys(d.Machines)) {
		m, there := d.Machines[name], other.Machines[name]
		otherLacks := there == nil || there.UID != m.UID
		removed := relation == Later && !other.Partial && otherLacks && !m.Expired(now)
		if !removed && !evicted(d, m) {
			continue
		}
		if d.UsedTokens == nil {
			d.UsedTokens = map[string]time.Time{}
		}
		d.UsedTokens[rows.EvictedID(m.UID)] = rows.EvictedUntil(m, now)
		delete(d.Machines, name)
		kept = append(kept, "the eviction of machine "+name)
	}
	return kept
}

// evicted reports whether d records the eviction of an enrollment.
func evicted(d *document.Document, m *document.Machine) bool {
	_, ok := d.UsedTokens[rows.EvictedID(m.UID)]
	return ok
}

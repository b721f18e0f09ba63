package state

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

// lost lists what is in has but not in gets.
func lost(has, gets *document.Document) (all []string) {
	for _, name := range slices.Sorted(maps.Keys(has.Domains)) {
		old, now := has.Domains[name], gets.Domains[name]
		if now == nil {
			all = append(all, "trust domain "+name)
			continue
		}
		for i := range old.Authorities {
			a := &old.Authorities[i]
			if !slices.ContainsFunc(now.Authorities, func(b document.Authority) bool { return a.ID == b.ID }) {
				all = append(all, fmt.Sprintf("%s %s (%s) of %s", a.Kind, a.ID, a.State, name))
			}
		}
		if had, gets := old.PublicBundleKey(), now.PublicBundleKey(); had != nil && gets != nil &&
			!bytes.Equal(had, gets) {
			all = append(all, fmt.Sprintf("the bundle key %s: agents that pinned it reject roots and CRLs signed by %s",
				trust.KeyFingerprint(had), trust.KeyFingerprint(gets)))
		}
		for i := range old.Revocations {
			v := &old.Revocations[i]
			at := slices.IndexFunc(now.Revocations, func(b document.Revocation) bool { return v.ID == b.ID })
			switch {
			case at < 0 && v.Restored == nil:
				all = append(all, fmt.Sprintf("the revocation of %s by %s at %s: revoke it again", v.Predicate.String(),
					v.Actor, v.Time.UTC().Format(time.RFC3339)))
			case at >= 0 && v.Restored != nil && now.Revocations[at].Restored == nil:
				all = append(all, fmt.Sprintf("the restoration of %s: restore it again", v.Predicate.String()))
			}
		}
	}
	return append(all, lostOfMachines(has, gets)...)
}

// lostOfMachines lists the changes to machines and registrations that a restore undoes.
func lostOfMachines(has, gets *document.Document) (all []string) {
	restored := gets.Clone()
	document.KeepExport(restored, has) // removes the machines whose eviction survives
	for _, name := range keysOf(has.Machines, gets.Machines) {
		switch old, now := has.Machines[name], gets.Machines[name]; {
		case old == nil && has.Version > gets.Version && !now.Expired(time.Now()) && restored.Machines[name] != nil:
			all = append(all, fmt.Sprintf("the eviction of machine %s: evict it again", name))
		case old != nil && now == nil:
			all = append(all, fmt.Sprintf("the enrollment of machine %s: enroll it again", name))
		case old != nil && old.UID != now.UID:
			all = append(all, fmt.Sprintf("the key of machine %s: evict it, and enroll it again", name))
		}
	}
	for _, id := range keysOf(has.Registrations, gets.Registrations) {
		switch old, now := has.Registrations[id], gets.Registrations[id]; {
		case old == nil && has.Version > gets.Version:
			all = append(all, fmt.Sprintf("the deletion of registration %s (%s): delete it again", id, now.Path))
		case now == nil:
			all = append(all, fmt.Sprintf("registration %s (%s): create it again", id, old.Path))
		}
	}
	return all
}

func keysOf[T any](a, b map[string]T) []string {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(a)), maps.Keys(b))
	slices.Sort(keys)
	return slices.Compact(keys)
}

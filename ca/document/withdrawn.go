package document

import "slices"

// A CA never forgets a trust domain that it has published: a federated peer keeps the bundle that it last fetched until
// the endpoint serves an empty one. A domain in which certificates were issued becomes a former one. The target of a
// migration that ended before any certificate was issued in it is only "withdrawn". Its identities are not aliases of
// the current ones, and another CA may take the name. The migration's entry in Past is the record of it.

// maxWithdrawn limits the abandoned migrations that are remembered, one for each trust domain.
const maxWithdrawn = 64

// abandoned returns the trust domain that the rotation published and gave up, or "".
func (r *PastRotation) abandoned() string {
	switch m := r.Migration; {
	case m == nil || r.Outcome == OutcomeDone:
		return ""
	case r.Back:
		return m.From
	default:
		return m.To
	}
}

// withdrawn returns the withdrawn trust domains of the lineage with this key, except those that now have another use.
func (d *Document) withdrawn(key string) (all []string) {
	s := d.Domains[key]
	for i := range s.Past {
		name := s.Past[i].abandoned()
		if _, local := d.keyOf(name); name != "" && !local && d.Federated[name] == nil && !slices.Contains(all, name) {
			all = append(all, name)
		}
	}
	return all
}

// keepDomains adds to a restored lineage the trust domains that only the replaced state has published, as former or as
// withdrawn ones.
func (d *Document) keepDomains(key string, replaced *DomainState) {
	s := d.Domains[key]
	for _, name := range replaced.names(key) {
		_, local := d.keyOf(name)
		hasRoom := len(s.Former) < MaxFormerDomains-1 // a migration in progress needs the last place
		if !local && d.Federated[name] == nil && hasRoom && replaced.hasIssuedIn(name) {
			s.Former = append(s.Former, name)
		}
	}
	for _, r := range replaced.Past.with(replaced.Rotation) {
		name := r.abandoned()
		_, local := d.keyOf(name)
		recorded := slices.ContainsFunc(s.Past, func(p PastRotation) bool { return p.abandoned() == name })
		if name == "" || local || recorded {
			continue
		}
		// The record gets another ID, because a migration that the config asks for must start again.
		s.Past = append(slices.Clip(s.Past), PastRotation{Ended: r.Ended, Outcome: OutcomeAborted, Rotation: Rotation{
			ID: Hash([]byte(r.ID))[:16], Kind: r.Kind, Reason: r.Reason, Actor: "restore", Phase: r.Phase,
			Started: r.Started, Since: r.Since, Back: r.Back, Migration: r.Migration.Clone(),
		}})
	}
}

package document

import (
	"slices"
	"strings"
	"time"
)

// maxPastTaints limits the rotations beyond MaxPast that are remembered because they tainted an authority. Once a
// compromised root is removed, they are the only record that keeps a restore from bringing it back.
const maxPastTaints = 54

// ActorConfig is the actor of a rotation that the servers' config asks for.
const ActorConfig = "config"

// trimPast forgets the rotations beyond the newest MaxPast, except those that are still needed as a record:
//
//   - the last one that abandoned each trust domain (see withdrawn.go);
//   - the one that Undo refers to;
//   - those that tainted an authority;
//   - the last one that the config asked for, which would otherwise start again.
func (s *DomainState) trimPast() {
	if len(s.Past) <= MaxPast {
		return
	}
	configured := ""
	if i := slices.IndexFunc(s.Past, func(r PastRotation) bool { return r.Actor == ActorConfig }); i >= 0 {
		configured = s.Past[i].ID
	}
	var kept []PastRotation
	room := maxPastTaints
	abandoned := map[string]bool{}
	for i, r := range s.Past {
		name := r.abandoned()
		recordsDomain := name != "" && !abandoned[name] && len(abandoned) < maxWithdrawn
		if recordsDomain {
			abandoned[name] = true
		}
		undoable := s.Undo != nil && s.Undo.Rotation == r.ID
		lastConfigured := r.Actor == ActorConfig && r.ID == configured
		switch {
		case i < MaxPast || recordsDomain || undoable:
			kept = append(kept, r)
		case room > 0 && (len(r.tainted()) > 0 || lastConfigured):
			kept = append(kept, r)
			room--
		}
	}
	s.Past = kept
}

// tainted returns the authorities that the rotation gave up as compromised, in the form of Authority.TaintKey.
func (r *PastRotation) tainted() []string {
	root := string(KindRoot)
	issuer := string(KindIssuer)
	var keys []string
	switch {
	case r.Outcome == OutcomePreempted:
		keys = []string{root + r.FromRoot, issuer + r.FromIssuer, root + r.ToRoot, issuer + r.ToIssuer}
	case r.Reason == ReasonCompromised && !r.Back:
		keys = []string{root + r.FromRoot, issuer + r.FromIssuer}
	}
	return slices.DeleteFunc(append(keys, r.Exposed...), func(key string) bool {
		id, isRoot := strings.CutPrefix(key, root)
		lacksID := key == root || key == issuer // such as the roots of an issuer rotation
		readmitted := isRoot && slices.Contains(r.Readmitted, id)
		return lacksID || readmitted
	})
}

// rotations returns the past rotations, and the current one as if it were aborted.
func (s *DomainState) rotations() []PastRotation {
	if r := s.Rotation; r != nil {
		return append([]PastRotation{{Rotation: *r, Ended: r.Since, Outcome: OutcomeAborted}}, s.Past...)
	}
	return s.Past
}

// EverTainted is like Tainted, and includes the authorities that a rotation for a compromised key removes or removed,
// and the roots that have cross-signed any of them.
func (s *DomainState) EverTainted() map[string]*time.Time {
	all := s.Tainted()
	for _, r := range s.rotations() {
		for _, key := range r.tainted() {
			if all[key] == nil {
				all[key] = &r.Started
			}
		}
	}
	s.taintSigners(all)
	return all
}

// keepPastTaints copies the rotations of a replaced state that tainted an authority which is not tainted in s. A later
// restore may bring that authority back.
func (s *DomainState) keepPastTaints(replaced *DomainState) {
	known := s.EverTainted()
	for _, r := range replaced.rotations() {
		if slices.ContainsFunc(r.tainted(), func(key string) bool { return known[key] == nil }) {
			r.Paused = nil
			r.Overrides = nil
			r.Migration = nil
			r.dropControls()
			s.Past = append(slices.Clip(s.Past), r)
		}
	}
	s.trimPast()
}

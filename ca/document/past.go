package document

import (
	"slices"
	"strings"
	"time"
)

// PastRotation is a finished rotation.
type PastRotation struct {
	Rotation
	Ended   time.Time `json:"ended"`
	Outcome string    `json:"outcome"`
	// Exposed holds the root and the issuer that were still kept for the rotation's undo when a later compromise was
	// declared, in the form of Authority.TaintKey.
	Exposed []string `json:"exposed,omitempty"`
	// Readmitted holds the IDs of the roots that it gave up, and that an admin has allowed again.
	Readmitted []string `json:"readmitted,omitempty"`
}

// MaxPast bounds the rotations that a document remembers of each trust domain, apart from those that tainted a key.
const MaxPast = 10

// maxPastTaints limits the rotations beyond MaxPast that are remembered because they tainted an authority. Once a
// compromised root is removed, they are the only record that keeps a restore from bringing it back.
const maxPastTaints = 54

// ActorConfig is the actor of a rotation that the servers' config asks for.
const ActorConfig = "config"

// PastRotations are the finished rotations of a lineage, newest first.
type PastRotations []PastRotation

// with returns the past rotations, and the current one, which may be nil, as if it were aborted.
func (past PastRotations) with(current *Rotation) PastRotations {
	if current == nil {
		return past
	}
	return append(PastRotations{{Rotation: *current, Ended: current.Since, Outcome: OutcomeAborted}}, past...)
}

// trimmed drops the rotations beyond the newest MaxPast, except those that are still needed as a record:
//
//   - the last one that abandoned each trust domain (see withdrawn.go);
//   - the one that undo, which may be nil, refers to;
//   - those that tainted an authority;
//   - the last one that the config asked for, which would otherwise start again.
func (past PastRotations) trimmed(undo *Undo) PastRotations {
	if len(past) <= MaxPast {
		return past
	}
	configured := ""
	if i := slices.IndexFunc(past, func(r PastRotation) bool { return r.Actor == ActorConfig }); i >= 0 {
		configured = past[i].ID
	}
	var kept []PastRotation
	room := maxPastTaints
	abandoned := map[string]bool{}
	for i, r := range past {
		name := r.abandoned()
		recordsDomain := name != "" && !abandoned[name] && len(abandoned) < maxWithdrawn
		if recordsDomain {
			abandoned[name] = true
		}
		undoable := undo != nil && undo.Rotation == r.ID
		lastConfigured := r.Actor == ActorConfig && r.ID == configured
		switch {
		case i < MaxPast || recordsDomain || undoable:
			kept = append(kept, r)
		case room > 0 && (len(r.tainted()) > 0 || lastConfigured):
			kept = append(kept, r)
			room--
		}
	}
	return kept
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

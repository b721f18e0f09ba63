package planner

import (
	"errors"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust"
)

// ErrFollows refuses a command that only the parent may decide.
var ErrFollows = errors.New("this server follows its parent (parent.chancery.bundleKey), which replaces the root in " +
	"every cluster; run the command there. That includes the theft of this cluster's issuer key")

// Request is an admin's request for a rotation.
type Request struct {
	Kind     document.AuthorityKind
	Reason   document.Reason
	Migrate  *phases.Target // if set, the target of a migration; Kind must be KindRoot
	Deadline time.Duration  // how long a rotation for a compromised key waits; 0 for none
	NewRoot  NewRoot
	Partial  *document.Portion // if set, a root rotation begins with these identities
	Force    bool              // start despite Plan.Breaks, and even if the old root cannot cross-sign

	running bool // it is that of the rotation in progress; see requestOf
}

// rotation returns as much of the requested rotation as decides what it keeps and signs.
func (q Request) rotation() *document.Rotation {
	r := &document.Rotation{Reason: q.Reason}
	if q.Migrate != nil {
		r.Migration = new(document.Migration)
	}
	return r
}

// replacesRoot reports whether a request replaces the root.
func (q Request) replacesRoot() bool {
	return q.Kind == document.KindRoot || q.Reason == document.ReasonCompromised
}

// isPlanned reports whether the rotation is neither for a compromised key nor has a deadline.
func (q Request) isPlanned() bool { return q.Reason != document.ReasonCompromised && q.Deadline == 0 }

// requestOf reconstructs the request that started a rotation.
func requestOf(r *document.Rotation) Request {
	q := Request{Kind: r.Kind, Reason: r.Reason, Partial: r.Partial, running: true}
	if m := r.Migration; m != nil {
		to, err := trust.ParseDomain(m.To)
		if err == nil {
			q.Migrate = &phases.Target{Domain: to, Share: m.Share, Namespaces: m.Namespaces}
		}
	}
	return q
}

package controller

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/phases"
)

// Replacement is a root rotation that the config asks for. It names the root to replace, and its rotation's ID follows
// from its fields. So it starts once, however often and in whatever order the replicas restart.
type Replacement struct {
	Root     string // ID or fingerprint of the root to replace
	With     string // see planner.ParseNewRoot
	Reason   document.Reason
	Migrate  *phases.Target    // nil unless it is a migration
	Partial  *document.Portion // nil unless it is a root rotation with a share
	Deadline time.Duration     // 0 for none
	Force    bool              // see planner.Request
	Paused   bool              // the rotation should be paused
	Rollback bool              // the rotation should be rolled back, or never start
}

// id returns the ID of the replacement's rotation.
func (p *Replacement) id() string {
	to := ""
	if p.Migrate != nil {
		to = p.Migrate.Domain.String()
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q", p.Root, p.With, p.Reason, to))
	return hex.EncodeToString(sum[:8])
}

// pending reports whether the replacement has yet to start.
func (p *Replacement) pending(state *document.DomainState) bool {
	return !p.Rollback && !p.started(state)
}

// started reports whether the replacement's rotation is in progress or has finished.
func (p *Replacement) started(state *document.DomainState) bool {
	id := p.id()
	running := state.Rotation != nil && state.Rotation.ID == id
	return running || slices.ContainsFunc(state.Past, func(r document.PastRotation) bool { return r.ID == id })
}

// checkRollback returns an error if the config asks to roll back a root rotation that it did not start.
func (p *Replacement) checkRollback(state *document.DomainState) error {
	r := state.Rotation
	if !p.Rollback || r == nil || r.Kind != document.KindRoot || r.Back || p.started(state) {
		return nil
	}
	return fmt.Errorf("`rollback` does not apply to rotation %s, which these values did not start; restore the "+
		"values that did, or run `chancery rotate rollback`", r.ID)
}

// portion returns the identities that the config moves.
func (p *Replacement) portion() document.Portion {
	switch {
	case p.Migrate != nil:
		return document.Portion{Share: p.Migrate.Share, Namespaces: p.Migrate.Namespaces}
	case p.Partial != nil:
		return *p.Partial
	}
	return document.Portion{Share: phases.All}
}

// widens reports whether the config moves identities that the rotation does not move yet.
func (p *Replacement) widens(r *document.Rotation) bool {
	has, shared := r.Portion()
	if !shared || r.Back || has.Share >= phases.All {
		return false
	}
	unmoved := func(namespace string) bool { return !slices.Contains(has.Namespaces, namespace) }
	return p.portion().Share > has.Share || slices.ContainsFunc(p.portion().Namespaces, unmoved)
}

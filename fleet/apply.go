package fleet

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust/endorsement"
	"github.com/chancery-project/chancery/trust/pki"
)

// This file stores the parent's state in a downstream server's document. "State" is the signed message in which the
// parent sends its roots, rotation, revocations and CRLs. Each change is audited before it is stored.

// retryWrite is the pause after a failed write.
const retryWrite = 2 * time.Second

// writer is what apply remembers from one pass to the next.
type writer struct {
	doc     *document.Document // the document that the last pass saw
	crls    distribute.Shared  // the CRLs that the last pass saw
	at      time.Time          // when the last pass ran
	failed  bool               // the last pass could not store its change
	audited map[string]bool    // events that are in the audit log, but whose change is not stored yet
	refused error              // why the last state, or one of its revocations, could not be followed
	raising bool               // the change in progress raises the CRL number
	raised  time.Time          // when a change last raised the CRL number
}

// errUnaudited aborts a change that turns out to have other events than those that were audited. The next pass retries
// it.
var errUnaudited = errors.New("the authority document changed concurrently")

// apply stores the parent's state if a new one has arrived. Otherwise it checks the document against the stored state
// again, because some steps have to wait for an issuer or for a point in time.
func (f *Follower) apply(ctx context.Context, w *writer, now time.Time) {
	f.mu.Lock()
	st := f.incoming
	before := f.failure
	f.mu.Unlock()
	doc := f.config.Authority.Document()
	crls := f.config.Distribution.Shared()
	unchanged := st == nil && doc == w.doc && crls == w.crls
	awaitsRetry := w.failed && now.Sub(w.at) < retryWrite
	idle := !w.failed && unchanged && now.Sub(w.at) < heartbeat
	if awaitsRetry || idle {
		return
	}
	failure, err := f.write(ctx, w, st, now)
	// The CRLs may not fit into the document. That must not hold up the roots, so try again without them.
	if err != nil && st != nil && len(st.CRLs) > 0 {
		without := *st
		without.CRLs = nil
		without.Revision = 0                  // so that this revision does not count as applied
		_, _ = f.write(ctx, w, &without, now) // the first error is reported
	}
	w.doc = doc
	w.crls = crls
	w.at = now
	w.failed = err != nil
	if errors.Is(err, replica.ErrNotLeader) || errors.Is(err, errUnaudited) || ctx.Err() != nil {
		return
	}
	if err != nil {
		failure = fmt.Errorf("storing its state: %w", err)
	}
	if failure != nil && fmt.Sprint(failure) != fmt.Sprint(before) {
		f.config.Logger.Error("cannot follow the parent", "reason", failure.Error())
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.failure = failure
	// Keep the state for another pass if a part was refused: a revocation's time may only be ahead of this server's
	// clock.
	if err == nil && w.refused == nil && f.incoming == st {
		f.incoming = nil
	}
}

// write audits and stores the change that a state needs, if any. st is nil to use the stored state. failure is the part
// of the state that cannot be followed, and err is a failure to audit or to store.
func (f *Follower) write(ctx context.Context, w *writer, st *state, now time.Time) (failure, err error) {
	a := f.config.Authority
	// A trial on a copy yields the events, which must be audited before the change is made.
	trial := a.Document().Clone()
	trial.Version++
	events, changed, failure := f.follow(trial, w, st, now)
	if !changed {
		return failure, nil
	}
	for _, event := range events {
		if w.audited[event] {
			continue
		}
		record := audit.Record{Event: audit.Admin, Actor: document.ActorParent, Detail: event}
		if err := f.config.Log.Append(record); err != nil {
			return nil, err
		}
		w.audited = collect.Put(w.audited, event, true)
	}
	err = a.ChangeAsLeader(ctx, func(next *document.Document) error {
		events, changed, failure = f.follow(next, w, st, now)
		switch {
		case !changed:
			return replica.ErrUnchanged
		case slices.ContainsFunc(events, func(event string) bool { return !w.audited[event] }):
			return errUnaudited
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	clear(w.audited)
	if w.raising {
		w.raised = now
	}
	for _, event := range events {
		f.config.Logger.Info(event)
	}
	return failure, nil
}

// follow changes d to follow the parent's state st. It uses the stored state if st is nil or is not newer. events
// describe the changes, for the audit log. failure is the part that cannot be followed.
func (f *Follower) follow(
	d *document.Document, w *writer, st *state, now time.Time,
) (events []string, changed bool, failure error) {
	c := f.config
	s := d.State(c.Domain)
	stored := s.Parent
	p := stored
	arrived := st != nil && f.checkNewer(st, stored) == nil
	if arrived {
		w.refused = f.checkSharedRoot(d, st, stored)
		if w.refused != nil {
			return nil, false, w.refused
		}
		p = withLocalFields(st, stored, c.Pin, d, now)
		if p.Overrules(stored) {
			events = append(events, "following the parent: its recovery key has replaced the bundle key by "+p.Keys.Pin)
			events = append(events, dropOverruledRevocations(s, st.Revocations)...)
		}
		if c.Stolen != "" && !slices.Contains(p.Replaced, c.Stolen) {
			p.Replaced = append(slices.Clip(p.Replaced), c.Stolen)
			events = append(events, "following the parent: bundle key "+c.Stolen+" is declared stolen")
		}
		if stored == nil || stored.Pin != p.Pin {
			events = append(events, "following the parent: its bundle key "+p.Pin+" is pinned")
		}
		var revoked []string
		revoked, w.refused = followRevocations(d, c.Domain, st.Revocations, now)
		events = append(events, revoked...)
		if len(revoked) > 0 {
			p.Stored = d.Version
		}
		changed = stored == nil || !sameState(*stored, *p)
	} else if stored == nil || stored.Pin != c.Pin {
		// No state is stored under the configured pin, so there is nothing to follow.
		return nil, false, nil
	}
	steps, err := phases.Follow(d, c.Domain, p, c.LeafTTL, now)
	if _, invalid := errors.AsType[pki.InvalidParentError](err); invalid && arrived {
		return nil, false, err
	}
	var before []document.IssuerCRL
	if stored != nil {
		before = stored.CRLs
	}
	own := c.Distribution.Shared().Own()
	adopted := adoptEntries(d, s, before, own)
	raised := raiseNumber(s, own, now.Sub(w.raised) >= reclaimEvery)
	w.raising = len(raised) > 0
	events = slices.Concat(events, steps, adopted, raised)
	return events, changed || len(events) > 0, errors.Join(err, w.refused)
}

// sameState reports whether two states differ at most in their versions. It avoids encoding the CRLs, which are most of
// a large fleet's state.
func sameState(a, b document.Parent) bool {
	sameCRLs := slices.EqualFunc(a.CRLs, b.CRLs, func(x, y document.IssuerCRL) bool {
		// The other fields follow from these.
		return x.Added == y.Added && bytes.Equal(x.CRL, y.CRL) && slices.EqualFunc(x.Chain, y.Chain, bytes.Equal)
	})
	a.Version = 0
	a.CRLs = nil
	b.Version = 0
	b.CRLs = nil
	return sameCRLs && sameJSON(a, b)
}

// withLocalFields returns the state to store in d: st, with the fields that this server maintains itself. have is the
// state that is stored now, or nil. Under the same pin, it keeps the CRLs, cross-signatures and revision of have, which
// the parent must not take back. It drops them if the parent's recovery key has overruled have.
func withLocalFields(st *state, have *document.Parent, pin string, d *document.Document, now time.Time) *document.Parent {
	p := st.Parent
	p.Pin = pin
	p.Replaced = nil
	p.Stored = d.Version
	p.Revoked = nil
	p.Keys = endorsement.Trust{}
	if st.keys.Epoch > 0 || st.keys.Learned() {
		p.Keys = st.keys
	}
	var crls, ofRoots []document.IssuerCRL
	switch {
	case have == nil:
	case have.Pin != pin || p.Overrules(have):
		p.Replaced = have.Replaced
	default:
		p.Replaced = have.Replaced
		crls = have.CRLs
		ofRoots = have.RootCRLs
		p.KeepCrossSigned(have)
		if p.Revision <= have.Revision {
			p.Revision = have.Revision
			p.Stored = have.Stored
		}
	}
	p.CRLs, _ = merge(crls, st.CRLs, func(root string) bool { return p.Root(root) != nil }, now, nil)
	// This CA removes a root later than the parent does, and its sidecars need the CRL until then.
	p.RootCRLs, _ = merge(ofRoots, st.RootCRLs, func(string) bool { return true }, now, nil)
	for _, r := range st.Revocations {
		if r.SPIFFEID != "" && r.Restored == nil {
			p.Revoked = append(p.Revoked, r.ID)
		}
	}
	return &p
}

// unfollow removes the parent's state once the pin has been removed from the config. It keeps the state until a root
// rotation has finished, because the rotation's gate "parent" would otherwise pass while a new config is rolled out.
func (f *Follower) unfollow(ctx context.Context) {
	a := f.config.Authority
	td := f.config.Domain
	removable := func(d *document.Document) bool {
		s := d.Of(td)
		if s == nil || s.Parent == nil {
			return false
		}
		return s.Rotation == nil || s.Rotation.Kind != document.KindRoot
	}
	if !removable(a.Document()) {
		return
	}
	const event = "no longer following the parent, because parent.chancery.bundleKey is not set"
	err := f.config.Log.Append(audit.Record{Event: audit.Admin, Actor: document.ActorConfig, Detail: event})
	if err == nil {
		err = a.ChangeAsLeader(ctx, func(next *document.Document) error {
			if !removable(next) {
				return replica.ErrUnchanged
			}
			next.State(td).Parent = nil
			return nil
		})
	}
	if err == nil {
		f.config.Logger.Warn(event)
		return
	}
	f.config.Logger.Error("cannot remove the parent's state; retrying", "reason", err.Error())
	clock.Sleep(ctx, heartbeat)
}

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

// This file stores the parent's state in a downstream server's document.

// retryWrite is the pause after a failed write.
const retryWrite = 2 * time.Second

// writer is the state of apply between passes.
type writer struct {
	doc     *document.Document // that the last pass saw
	crls    distribute.Shared  // likewise
	at      time.Time
	failed  bool
	audited map[string]bool // the events of a change that is not stored yet
	refused error           // why the last state, or one of its revocations, could not be followed
	raising bool            // the change in progress raises the CRL number
	raised  time.Time       // when one last did
}

var errUnaudited = errors.New("the authority document changed concurrently")

// apply stores the state that has arrived. Otherwise it compares the document with the stored state again, because some
// steps have to wait for an issuer or for the time.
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
	if err != nil && st != nil && len(st.CRLs) > 0 { // they may not fit, which must not hold up the roots
		without := *st
		without.CRLs = nil
		without.Revision = 0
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
	if err == nil && w.refused == nil && f.incoming == st { // a refused revocation may only be ahead of this clock
		f.incoming = nil
	}
}

// write audits and stores the change that a state needs, if any. st is nil for the stored one. failure is the part that
// cannot be followed.
func (f *Follower) write(ctx context.Context, w *writer, st *state, now time.Time) (failure, err error) {
	a := f.config.Authority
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

// follow makes a document follow a state, or the stored one if st is nil.
func (f *Follower) follow(
	d *document.Document, w *writer, st *state, now time.Time,
) (events []string, changed bool, failure error) {
	c := f.config
	s := d.State(c.Domain)
	have := s.Parent
	p := have
	arrived := st != nil && f.checkNewer(st, have) == nil
	if arrived {
		w.refused = f.checkSharedRoot(d, st, have)
		if w.refused != nil {
			return nil, false, w.refused
		}
		p = withLocalFields(st, have, c.Pin, d, now)
		if p.Overrules(have) {
			events = append(events, "following the parent: its recovery key has replaced the bundle key by "+p.Keys.Pin)
			events = append(events, dropOverruledRevocations(s, st.Revocations)...)
		}
		if c.Stolen != "" && !slices.Contains(p.Replaced, c.Stolen) {
			p.Replaced = append(slices.Clip(p.Replaced), c.Stolen)
			events = append(events, "following the parent: bundle key "+c.Stolen+" is declared stolen")
		}
		if have == nil || have.Pin != p.Pin {
			events = append(events, "following the parent: its bundle key "+p.Pin+" is pinned")
		}
		var revoked []string
		revoked, w.refused = followRevocations(d, c.Domain, st.Revocations, now)
		events = append(events, revoked...)
		if len(revoked) > 0 {
			p.Stored = d.Version
		}
		changed = have == nil || !sameState(*have, *p)
	} else if have == nil || have.Pin != c.Pin {
		return nil, false, nil
	}
	steps, err := phases.Follow(d, c.Domain, p, c.LeafTTL, now)
	if _, invalid := errors.AsType[pki.InvalidParentError](err); invalid && arrived {
		return nil, false, err
	}
	var before []document.IssuerCRL
	if have != nil {
		before = have.CRLs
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

// withLocalFields returns the state to store in d. Under the same pin it keeps what the parent cannot take back, unless
// the recovery key has overruled that.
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

// unfollow removes the parent's state once the pin has been removed from the config. A root rotation keeps it until it
// finishes, because its gate parent would otherwise pass while a new config is rolled out.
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

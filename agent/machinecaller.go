package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/machine/selector"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/trust"
)

const (
	// firstAnswerWait is how long a caller waits for the first list of registrations, and for the first SVIDs of those
	// that it matches.
	firstAnswerWait = 3 * time.Second

	reasonNotRegistered   = "not_registered"
	reasonNoRegistrations = "registrations_unavailable"
	reasonEvicted         = "machine_evicted"
	reasonWithdrawn       = "identity_withdrawn"
)

// caller is the process behind one call in machine mode.
type caller struct {
	machine *machine
	peer    socket.Peer
	// verdicts holds whether the process matches a registration. It is decided once per call, so that a stream
	// survives an upgrade of its process's binary. Only match uses it.
	verdicts map[*registration]bool

	mu      sync.Mutex // guards the rest
	matched []*registration
	evicted bool
	parts   []*sds.View // the view of each entry of matched; nil after that has changed
	view    *sds.View   // built from parts
}

// attest matches a process against the registrations, and returns the source of its identities. The source follows
// changes of the registrations until ctx is canceled.
func (m *machine) attest(ctx context.Context, peer socket.Peer) (sds.Source, error) {
	c, list, err := m.callerOf(ctx, peer)
	if u, ok := errors.AsType[unmatched](err); ok {
		return nil, &sds.Refused{Reason: reasonNotRegistered, Err: u.explain()}
	}
	if err != nil {
		return nil, err
	}
	awaitSVIDs(ctx, c.matched)
	go c.follow(ctx, list)
	return c.current, nil
}

// callerOf returns a caller that matches at least one registration of the returned list.
func (m *machine) callerOf(ctx context.Context, peer socket.Peer) (*caller, *registrationList, error) {
	list := m.current()
	if !list.known {
		select {
		case <-list.replaced:
		case <-time.After(firstAnswerWait):
		case <-ctx.Done():
		}
		list = m.current()
	}
	if list.evicted != nil {
		return nil, nil, &sds.Refused{Reason: reasonEvicted, Err: list.evicted}
	}
	if !list.known {
		return nil, nil, &sds.Refused{Reason: reasonNoRegistrations, Err: m.ready(), Temporary: true}
	}
	c := &caller{machine: m, peer: peer, view: new(sds.View)}
	process := m.attestor.Process(peer)
	matched, err := c.match(list, process)
	if failure, ok := errors.AsType[*selector.Error](err); ok {
		return nil, nil, &sds.Refused{Reason: failure.Reason, Err: err}
	} else if err != nil {
		return nil, nil, err
	}
	if len(matched) == 0 {
		return nil, nil, &sds.Refused{Reason: reasonNotRegistered, Err: unmatched{process, list.all}}
	}
	c.matched = matched
	return c, list, nil
}

// match returns the registrations that the process matches, and an error if any could not be decided.
func (c *caller) match(list *registrationList, process *selector.Process) (matched []*registration, failure error) {
	verdicts := make(map[*registration]bool, len(list.all))
	for _, r := range list.all {
		ok, decided := c.verdicts[r]
		if !decided {
			var err error
			if ok, err = r.matches(c.peer, process); ok && err == nil {
				err = c.machine.need(r)
			}
			if err != nil {
				failure = cmp.Or(failure, fmt.Errorf("%s: %w", r, err))
				continue
			}
		}
		if verdicts[r] = ok; ok {
			matched = append(matched, r)
		}
	}
	c.verdicts = verdicts
	if path, pinned := c.machine.extensions.pinnedIdentity(c.peer); pinned {
		matched = withDefault(matched, path)
	}
	return matched, failure
}

// withDefault moves the registration of a path to the front. If there is none, the process gets no identity, because it
// would use another one in that identity's place.
func withDefault(matched []*registration, path string) []*registration {
	i := slices.IndexFunc(matched, func(r *registration) bool { return r.id.Path() == path })
	if i < 0 {
		return nil
	}
	return slices.Concat(matched[i:i+1], matched[:i], matched[i+1:])
}

// awaitSVIDs waits for the first request of each registration, so that a caller does not get a partial set with the
// wrong default.
func awaitSVIDs(ctx context.Context, matched []*registration) {
	timeout := time.NewTimer(firstAnswerWait)
	defer timeout.Stop()
	for _, r := range matched {
		select {
		case <-r.tried:
		case <-r.ctx.Done():
		case <-timeout.C:
			return
		case <-ctx.Done():
			return
		}
	}
}

// follow matches the process against each new list.
func (c *caller) follow(ctx context.Context, list *registrationList) {
	for clock.Await(ctx, list.replaced) {
		list = c.machine.current()
		matched, err := c.match(list, c.machine.attestor.Process(c.peer))
		if err != nil {
			c.machine.config.Logger.Warn("cannot attest a connected caller for a new registration; it does not get "+
				"that identity", "uid", c.peer.UID, "pid", c.peer.PID, "reason", err.Error())
		}
		awaitSVIDs(ctx, matched)
		c.mu.Lock()
		same := slices.Equal(c.matched, matched) && c.evicted == (list.evicted != nil)
		if !same {
			c.matched = matched
			c.evicted = list.evicted != nil
			c.parts = nil
		}
		c.mu.Unlock()
		if !same {
			c.machine.viewChanged.Notify()
		}
	}
}

// current returns the merged view of the caller's registrations, and a channel that is closed when it may have changed.
// The view is marked as withdrawn if the machine is evicted, if no registration matches any more, or if the caller has
// lost all its SVIDs.
func (c *caller) current() (*sds.View, <-chan struct{}) {
	changed := c.machine.viewChanged.Next()
	c.mu.Lock()
	defer c.mu.Unlock()
	parts := make([]*sds.View, len(c.matched))
	for i, r := range c.matched {
		parts[i], _ = r.views.current()
	}
	if len(parts) > 0 && slices.Equal(parts, c.parts) {
		return c.view, changed
	}
	next := combine(c.matched, parts)
	next.Generation = c.view.Generation + 1
	switch {
	case c.evicted:
		next.Withdrawn = reasonEvicted
	case len(next.Identities) > 0 && len(c.view.Identities) == 0: // the first SVIDs are served at once
	case slices.ContainsFunc(c.matched, func(r *registration) bool { return r.ctx.Err() != nil }):
		// A registration was removed, and follow is about to find out whether another registration takes over. Until
		// then the default must not change.
		return c.view, changed
	case len(next.Identities) > 0: // an ordinary update
	case len(c.matched) == 0 || len(c.view.Identities) > 0:
		next.Withdrawn = reasonWithdrawn
	}
	c.parts = parts
	c.view = next
	return next, changed
}

// combine merges the views of a process's registrations.
func combine(matched []*registration, parts []*sds.View) *sds.View {
	view := mergeViews(parts, func(i int) string { return matched[i].spec.Hint })
	// Keys count as kept in memory only if every matched registration declares that. The machine's own identity is
	// ignored: it has no registration that could declare it, and root always matches it.
	declares := func(r *registration) bool { return r.spec.KeysInMemory }
	stores := func(r *registration) bool { return !r.spec.KeysInMemory && r.spec.ID != ownRegistration }
	view.KeysInMemory = slices.ContainsFunc(matched, declares) && !slices.ContainsFunc(matched, stores)
	view.Origins = originsOf(matched)
	return view
}

// originsOf tells the identities of a process's registrations from the machine's own.
func originsOf(matched []*registration) *delivery.Origins {
	o := new(delivery.Origins)
	for _, r := range matched {
		if r.spec.ID == ownRegistration {
			o.Machine = r.id.Path()
		} else {
			o.Registered = collect.AppendNew(o.Registered, r.id.Path())
		}
	}
	if slices.Contains(o.Registered, o.Machine) {
		o.Machine = ""
	}
	return o
}

// mergeViews merges views of one identity each. Of several with one SPIFFE ID, the first is kept. Roots and CRLs come
// from the view with the newest bundle, because the others may not verify its SVID.
func mergeViews(parts []*sds.View, hintOf func(i int) string) *sds.View {
	var view sds.View
	var ids []*trust.Identity
	var hints []string
	var tokens []sds.JWTSource
	seen := map[string]bool{}
	for i, part := range parts {
		newer := part.Own() != nil && (view.Own() == nil || part.Own().Generation() > view.Own().Generation())
		if i == 0 || newer {
			view = *part
		}
		if len(part.Identities) > 0 && !seen[part.Identities[0].ID.Path()] {
			seen[part.Identities[0].ID.Path()] = true
			ids = append(ids, part.Identities[0])
			hints = append(hints, hintOf(i))
			tokens = append(tokens, part.JWT...)
		}
	}
	view.Identities = ids
	view.Hints = hints
	view.JWT = tokens
	return &view
}

// revocationOf returns a function that reports whether the process's default identity is revoked or gone. It follows
// the list of registrations, because an update of a registration replaces its manager.
func (m *machine) revocationOf(ctx context.Context, peer socket.Peer) func() bool {
	c, list, err := m.callerOf(ctx, peer)
	if err != nil {
		return func() bool { return true }
	}
	go c.follow(ctx, list)
	return func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return len(c.matched) == 0 || c.matched[0].revoked()
	}
}

// DefaultIdentity implements Machine.
func (m *machine) DefaultIdentity(peer socket.Peer) (trust.ID, context.Context, error) {
	c, _, err := m.callerOf(context.Background(), peer)
	if err != nil {
		return trust.ID{}, nil, err
	}
	return c.matched[0].id, c.matched[0].running, nil
}

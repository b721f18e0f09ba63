package jwtkeys

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/internal/clock"
)

const (
	// urgentWait is how long a prepared key waits for confirmations while no key is active.
	urgentWait = 3 * time.Second
	// disableAfter is how long a leader without the group jwt keeps the keys, because during a rolling update it may be
	// the last server with the old config.
	disableAfter = 10 * time.Minute
	// maxKeys limits the published keys. Verifiers limit the size of a key set.
	maxKeys = 16
)

// action is a change that the leader makes.
type action string

const (
	create   action = "create"
	activate action = "activate"
	retire   action = "retire"
	remove   action = "remove"
	clearAll action = "clear"      // the last traces of the keys are removed, after jwt was turned off
	redate   action = "redate"     // a key whose time is in the future, after a clock error, enters its state again
	arrive   action = "distribute" // the other CAs of the fleet have a prepared key
	taint    action = "taint"      // the parent has tainted a key
	withdraw action = "withdraw"   // all keys of a lapsed cluster are removed; the step names one
)

// step is an action on a key. The zero value means that nothing is due.
type step struct {
	action action
	key    string
}

// nextStep returns the change that is due in a document.
func (c *Controller) nextStep(doc *document.Document, now time.Time) step {
	s := c.stateOf(doc)
	active := s.JWTKeys.In(document.JWTActive)
	prepared := s.JWTKeys.In(document.JWTPrepared)
	published := s.JWTKeys.Published()
	disabled := c.settings == nil && now.Sub(c.leading) >= disableAfter
	if i := slices.IndexFunc(published, func(k document.JWTKey) bool { return clock.Future(k.Since, now) }); i >= 0 {
		return step{redate, published[i].ID}
	}
	if t := c.fleetStep(s, now); t != (step{}) {
		return t
	}
	unused := len(published) == 0 && len(s.Hierarchy().FleetJWTKeys()) == 0
	switch {
	case disabled && prepared != nil:
		return step{remove, prepared.ID}
	case disabled && active != nil:
		return step{retire, active.ID}
	case disabled && unused && s.JWTChanges > 0 && s.Rotation == nil:
		return step{action: clearAll}
	case prepared != nil && c.mayActivate(doc, prepared, now):
		return step{activate, prepared.ID}
	}
	for _, k := range published {
		if k.State == document.JWTRetiring && isDue(doc, &k, now) && !c.env.Clock.Earliest(now).Before(k.Until) {
			return step{remove, k.ID}
		}
	}
	if prepared == nil && c.needsNewKey(doc, active, len(published), now) {
		return step{action: create}
	}
	return step{}
}

// isDue reports whether every live replica has confirmed a key, and its wait is over.
func isDue(doc *document.Document, k *document.JWTKey, now time.Time) bool {
	return len(unconfirmed(doc, k)) == 0 && !now.Before(k.Until)
}

// mayActivate reports whether a prepared key may start to sign. While no key signs, it waits at most urgentWait.
func (c *Controller) mayActivate(doc *document.Document, k *document.JWTKey, now time.Time) bool {
	s := c.stateOf(doc)
	if s.JWTKeys.In(document.JWTActive) != nil {
		return isDue(doc, k, now) && !awaitsSPIRE(s, k, now) && !c.awaitsFleet(s, k, now)
	}
	delivered := len(unconfirmed(doc, k)) == 0 && !c.mayArrive(s, k, now)
	return delivered || now.Sub(k.Since) >= urgentWait
}

// needsNewKey reports whether the config calls for a first key, or for a successor of the active one, which may be nil.
func (c *Controller) needsNewKey(doc *document.Document, active *document.JWTKey, published int, now time.Time) bool {
	switch {
	case c.settings == nil:
		return false
	case active == nil:
		return true
	case published >= maxKeys:
		return false
	}
	return now.Sub(active.Since) >= c.settings.keyLifetime || algorithmOf(active) != c.nextAlgorithm(doc)
}

// apply makes the change. fresh is the key to create.
func (t step) apply(s *document.DomainState, fresh document.JWTKey, now time.Time) {
	switch t.action {
	case create:
		s.AddJWTKey(fresh)
	case activate:
		if was := s.JWTKeys.In(document.JWTActive); was != nil {
			was.Enter(document.JWTRetiring, now)
		}
		s.JWTKeys.Get(t.key).Enter(document.JWTActive, now)
	case retire:
		s.JWTKeys.Get(t.key).Enter(document.JWTRetiring, now)
	case redate:
		k := s.JWTKeys.Get(t.key)
		k.Enter(k.State, now)
	case arrive:
		k := s.JWTKeys.Get(t.key)
		k.Arrived = now.UTC()
		k.Until = clock.Later(k.Until, now.Add(lead(s)).UTC())
	case taint:
		s.TaintJWTKey(t.key, now)
	case withdraw:
		ownerOf(s, t.key).JWT.Withdraw()
	case remove:
		s.DropJWTKey(t.key)
	case clearAll:
		s.ClearJWTKeys()
	}
}

// lead audits and makes the change that is due, if this replica is the leader.
func (c *Controller) lead(ctx context.Context) (err error) {
	a := c.env.Authority
	if !a.IsLeader() {
		c.leading = time.Time{}
		return nil
	}
	if c.leading.IsZero() {
		c.leading = time.Now()
	}
	t := c.nextStep(a.Document(), time.Now())
	id := t.key
	var fresh document.JWTKey
	switch t.action {
	case "":
		return nil
	case create:
		if fresh, err = c.generate(); err != nil {
			return err
		}
		id = fresh.ID
	case clearAll:
		id = "history"
	}
	detail := fmt.Sprintf("jwt: %s key %s", t.action, id)
	record := audit.Record{Event: audit.Admin, Actor: audit.ServerActor(a.ReplicaName()), Detail: detail}
	if err := c.env.Log.Append(record); err != nil {
		return err
	}
	changed := false
	err = a.ChangeAsLeader(ctx, func(next *document.Document) error {
		now := time.Now()
		if changed = c.nextStep(next, now) == t; !changed {
			return replica.ErrUnchanged
		}
		t.apply(c.stateOf(next), fresh, now)
		return nil
	})
	if err == nil && changed {
		c.env.Logger.Info("JWT keys changed", "action", string(t.action), "key", id)
	}
	return err
}

package jwtkeys

import (
	"context"
	"fmt"
	"log/slog"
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

// leader moves the keys through their states, while this replica is the leader. Only Controller.Run uses it.
type leader struct {
	settings  *Settings // nil if not enabled
	authority Authority
	keys      *keyMaker
	clock     *clock.Monitor
	follows   bool   // see Env.Follows
	cluster   string // see Env.Cluster
	log       *audit.Log
	logger    *slog.Logger

	since time.Time // when this replica became the leader; zero if it is not
}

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

// lead returns how long a key waits after its arrival, for other CAs' agents and the readers of the parent's endpoints.
func lead(s *document.DomainState) time.Duration {
	if s.Parent == nil {
		return agentWait
	}
	return max(agentWait, s.Parent.JWTLead)
}

// nextStep returns the change that is due in a document.
func (l *leader) nextStep(doc *document.Document, now time.Time) step {
	s := stateOf(l.authority, doc)
	active := s.JWTKeys.In(document.JWTActive)
	prepared := s.JWTKeys.In(document.JWTPrepared)
	published := s.JWTKeys.Published()
	disabled := l.settings == nil && now.Sub(l.since) >= disableAfter
	if i := slices.IndexFunc(published, func(k document.JWTKey) bool { return clock.Future(k.Since, now) }); i >= 0 {
		return step{redate, published[i].ID}
	}
	if t := l.fleetStep(s, now); t != (step{}) {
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
	case prepared != nil && l.mayActivate(doc, prepared, now):
		return step{activate, prepared.ID}
	}
	for _, k := range published {
		if k.State == document.JWTRetiring && isDue(doc, &k, now) && !l.clock.Earliest(now).Before(k.Until) {
			return step{remove, k.ID}
		}
	}
	if prepared == nil && l.needsNewKey(doc, active, len(published), now) {
		return step{action: create}
	}
	return step{}
}

// fleetStep returns the change that the state of the fleet calls for.
func (l *leader) fleetStep(s *document.DomainState, now time.Time) step {
	for _, k := range s.JWTKeys.Published() {
		// The parent sends a tainted key without its JWK. The taint applies only if the parent records the key as this
		// cluster's: another cluster may have reported the same key before the parent had it.
		shared := fromParent(s, k.ID)
		taintedThere := shared != nil && shared.JWK == nil
		if taintedThere && (l.cluster == "" || shared.Cluster == l.cluster) {
			return step{taint, k.ID}
		}
	}
	if x := lapsed(s, l.clock.Earliest(now)); x != nil {
		return step{withdraw, x.JWT.Published()[0]}
	}
	k := s.JWTKeys.In(document.JWTPrepared)
	if k == nil || !k.Arrived.IsZero() || s.JWTKeys.In(document.JWTActive) == nil {
		return step{}
	}
	if shares(s, now) && len(lacking(s, k, now)) == 0 {
		return step{arrive, k.ID}
	}
	return step{}
}

// isDue reports whether every live replica has confirmed a key, and its wait is over.
func isDue(doc *document.Document, k *document.JWTKey, now time.Time) bool {
	return len(unconfirmed(doc, k)) == 0 && !now.Before(k.Until)
}

// mayActivate reports whether a prepared key may start to sign. While no key signs, it waits at most urgentWait.
func (l *leader) mayActivate(doc *document.Document, k *document.JWTKey, now time.Time) bool {
	s := stateOf(l.authority, doc)
	if s.JWTKeys.In(document.JWTActive) != nil {
		return isDue(doc, k, now) && !awaitsSPIRE(s, k, now) && !awaitsFleet(l.settings, s, k, now)
	}
	delivered := len(unconfirmed(doc, k)) == 0 && !l.mayArrive(s, k, now)
	return delivered || now.Sub(k.Since) >= urgentWait
}

// mayArrive reports whether a prepared key is worth a moment's wait while no key is active. A cluster may then have no
// key in the parent's state that would show whether it is included.
func (l *leader) mayArrive(s *document.DomainState, k *document.JWTKey, now time.Time) bool {
	if s.Parent == nil && l.follows {
		return true
	}
	distributes := s.Parent == nil || len(s.Parent.JWTKeys) > 0 || s.Parent.JWTLead > 0
	return distributes && len(lacking(s, k, now)) > 0
}

// needsNewKey reports whether the config calls for a first key, or for a successor of the active one, which may be nil.
func (l *leader) needsNewKey(doc *document.Document, active *document.JWTKey, published int, now time.Time) bool {
	switch {
	case l.settings == nil:
		return false
	case active == nil:
		return true
	case published >= maxKeys:
		return false
	}
	return now.Sub(active.Since) >= l.settings.keyLifetime || algorithmOf(active) != l.keys.nextAlgorithm(doc)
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
func (l *leader) lead(ctx context.Context) (err error) {
	if !l.authority.IsLeader() {
		l.since = time.Time{}
		return nil
	}
	if l.since.IsZero() {
		l.since = time.Now()
	}
	t := l.nextStep(l.authority.Document(), time.Now())
	id := t.key
	var fresh document.JWTKey
	switch t.action {
	case "":
		return nil
	case create:
		if fresh, err = l.keys.generate(); err != nil {
			return err
		}
		id = fresh.ID
	case clearAll:
		id = "history"
	}
	detail := fmt.Sprintf("jwt: %s key %s", t.action, id)
	record := audit.Record{Event: audit.Admin, Actor: audit.ServerActor(l.authority.ReplicaName()), Detail: detail}
	if err := l.log.Append(record); err != nil {
		return err
	}
	changed := false
	err = l.authority.ChangeAsLeader(ctx, func(next *document.Document) error {
		now := time.Now()
		if changed = l.nextStep(next, now) == t; !changed {
			return replica.ErrUnchanged
		}
		t.apply(stateOf(l.authority, next), fresh, now)
		return nil
	})
	if err == nil && changed {
		l.logger.Info("JWT keys changed", "action", string(t.action), "key", id)
	}
	return err
}

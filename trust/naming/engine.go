package naming

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/quota"
	"github.com/chancery-project/chancery/trust"
)

// Grace is how long an identity may still serve a service after its last source is gone.
const Grace = 2 * time.Minute

// RuleConfig assigns identities to a service, independently of cluster objects.
type RuleConfig struct {
	Service string
	IDs     []trust.ID
}

// ClusterConfig describes a cluster whose objects are watched.
type ClusterConfig struct {
	Name   string
	Domain trust.Domain // of its service accounts
}

// Files is the name of the cluster that stands for the objects from files.
const Files = "(files)"

// Config configures an Engine.
type Config struct {
	Naming        *trust.Naming // the index that the engine maintains
	Clusters      []ClusterConfig
	Shared        string // the entry of Clusters whose objects count as those of every other, if any
	Rules         []RuleConfig
	RootNamespace string // objects here may add identities to services of any namespace; empty for none
	ClusterDomain string // the DNS suffix of Services after ".svc.", such as cluster.local
	// Identities is optional. Without it, no identity has aliases or is revoked.
	Identities Identities
	// Changed is called with the services whose lists have changed, after the change. A call without names means that
	// the engine has synced or, after Proceed, that another cluster has. Optional.
	Changed func(services []string)
}

// Identities is what the CA knows about identities. Call Engine.Refresh when its answers change.
type Identities interface {
	// Aliases returns an identity and all its aliases.
	Aliases(trust.ID) []trust.ID
	// Revoked reports whether an identity gets no grace period, because it or its authority is no longer trusted. It is
	// called when the grace period starts, and by Refresh.
	Revoked(trust.ID) bool
}

// plainIdentities has no aliases and no revocations.
type plainIdentities struct{}

func (plainIdentities) Aliases(id trust.ID) []trust.ID { return []trust.ID{id} }

func (plainIdentities) Revoked(trust.ID) bool { return false }

// Engine computes which identities may serve each service. It is safe for concurrent use.
type Engine struct {
	config   Config
	clusters map[string]*Cluster
	wake     chan struct{} // a grace period expires sooner than Run expects

	mu       sync.Mutex // guards the remaining fields and everything they refer to
	services map[string]*serviceState
	dirty    []*serviceState       // the services whose lists must be rebuilt
	unread   int                   // kinds not yet synced, in all clusters
	synced   int                   // clusters that had synced when Changed was last called without names; -1 before
	partial  bool                  // Proceed was called
	several  bool                  // there are several clusters besides the shared one; constant
	leaving  []graceExpiry         // ordered by expiry, since all grace periods have the same length
	graces   quota.Quota[graceKey] // limits the entries of leaving for each namespace
}

// graceExpiry is the scheduled expiry of an identity's grace period.
type graceExpiry struct {
	until time.Time
	from  *serviceState
	id    trust.ID
}

// New returns an engine. Without clusters, it publishes the rules immediately.
func New(c Config) (*Engine, error) {
	if c.Naming == nil {
		c.Naming = trust.NewNaming()
	}
	if c.Identities == nil {
		c.Identities = plainIdentities{}
	}
	if c.Changed == nil {
		c.Changed = func([]string) {}
	}
	e := &Engine{
		config: c, clusters: map[string]*Cluster{}, services: map[string]*serviceState{}, wake: make(chan struct{}, 1),
		graces: quota.Quota[graceKey]{Limit: quota.Cost{Count: maxGraces}}, synced: -1,
	}
	separate := 0
	for _, cc := range c.Clusters {
		if cc.Domain.IsZero() {
			return nil, fmt.Errorf("cluster %s has no trust domain", cc.Name)
		}
		if e.clusters[cc.Name] != nil {
			return nil, fmt.Errorf("cluster %s occurs twice", cc.Name)
		}
		e.clusters[cc.Name] = &Cluster{
			engine: e, name: cc.Name, domain: cc.Domain, spaces: map[string]*space{}, read: map[Kind]bool{},
			links: quota.Quota[string]{Limit: quota.Cost{Count: maxLinks}}, listed: map[listing][]*source{},
		}
		if c.Shared != "" && cc.Name == c.Shared {
			e.clusters[cc.Name].shared = true
		} else {
			separate++
		}
	}
	e.several = separate > 1
	e.unread = len(e.clusters) * len(Kinds)
	for i, r := range c.Rules {
		if err := CheckName(r.Service); err != nil {
			return nil, fmt.Errorf("rules[%d]: %w", i, err)
		}
		s := &source{kind: kindRule, name: fmt.Sprintf("rules[%d]", i), live: true, fixed: r.IDs, qualified: r.IDs}
		s.targets = []*serviceState{e.service(r.Service)}
		s.register()
	}
	e.publishChanges()
	if e.unread == 0 {
		e.synced = 0 // there are no earlier readers to notify
	}
	return e, nil
}

// Cluster returns the configured cluster of that name, or nil.
func (e *Engine) Cluster(name string) *Cluster { return e.clusters[name] }

// Naming returns the index that the engine maintains.
func (e *Engine) Naming() *trust.Naming { return e.config.Naming }

// Size returns the number of known services and of identities in their grace period.
func (e *Engine) Size() (services, leaving int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, s := range e.services {
		if s.known() {
			services++
		}
		leaving += len(s.leaving)
	}
	return services, leaving
}

// Refresh rebuilds the lists and cancels the grace periods of revoked identities. Call it when the answers of
// Config.Identities change.
func (e *Engine) Refresh() {
	e.change(func() {
		for _, s := range e.services {
			for _, s := range append(slices.Clip(s.parts), s) {
				s.leaving = slices.DeleteFunc(s.leaving, func(l graceEntry) bool {
					return e.config.Identities.Revoked(l.id)
				})
				e.touch(s)
			}
		}
	})
}

// Run expires grace periods until ctx is canceled.
func (e *Engine) Run(ctx context.Context) error {
	for {
		select {
		case <-time.After(e.expire(time.Now())):
		case <-e.wake:
		case <-ctx.Done():
			return nil
		}
	}
}

// expire removes identities whose grace period is over, and returns the time until the next check.
func (e *Engine) expire(now time.Time) (next time.Duration) {
	next = time.Hour // a new grace period wakes Run
	e.change(func() {
		n := 0
		for ; n < len(e.leaving) && !now.Before(e.leaving[n].until); n++ {
			d := e.leaving[n]
			e.releaseGrace(d.from)
			// The grace period may have been canceled, or restarted with a later expiry. Remove only this one.
			if had := len(d.from.leaving); had > 0 {
				d.from.leaving = slices.DeleteFunc(d.from.leaving, func(l graceEntry) bool {
					return l.id == d.id && !l.until.After(d.until)
				})
				if len(d.from.leaving) < had {
					e.touch(d.from)
				}
			}
		}
		e.leaving = slices.Delete(e.leaving, 0, n)
		if len(e.leaving) > 0 {
			next = e.leaving[0].until.Sub(now)
		}
	})
	return next
}

// change applies f, rebuilds the affected lists and calls Changed.
func (e *Engine) change(f func()) {
	if changed, newlySynced := e.locked(f); len(changed) > 0 || newlySynced {
		e.config.Changed(changed)
	}
}

// locked is the part of change that holds the lock. It unlocks with defer, because a caller may recover from a panic in
// f. newlySynced means that further clusters have synced, so any list may have changed.
func (e *Engine) locked(f func()) (changed []string, newlySynced bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	f()
	changed = e.publishChanges()
	if synced, publishes := e.progress(); publishes && synced != e.synced {
		changed = nil
		newlySynced = true
		e.synced = synced
	}
	return changed, newlySynced
}

// service returns a service's record, creating it if necessary.
func (e *Engine) service(name string) *serviceState {
	s := e.services[name]
	if s == nil {
		s = &serviceState{engine: e, name: name}
		e.services[name] = s
	}
	return s
}

// touch marks a service's list for rebuilding. For a part, it marks the whole service too.
func (e *Engine) touch(s *serviceState) {
	if s.whole != nil {
		s.dirty = true
		s = s.whole
	}
	if !s.dirty {
		s.dirty = true
		e.dirty = append(e.dirty, s)
	}
}

// publishChanges publishes the lists that have changed and returns their services. It publishes nothing until all
// clusters have synced, or as Proceed allows.
func (e *Engine) publishChanges() (changed []string) {
	if _, publishes := e.progress(); !publishes {
		return nil
	}
	var changes []trust.NamingChange
	now := time.Now()
	for _, s := range e.dirty {
		s.dirty = false
		e.updateGrace(s, now)
		c, differs := s.publish()
		if differs {
			changes = append(changes, c)
		}
		if s.rebuildParts(now) || differs {
			changed = append(changed, s.name)
		}
		if s.empty() {
			delete(e.services, s.name)
		}
	}
	// Release the large array that a full sync leaves behind.
	if cap(e.dirty) > 1000 {
		e.dirty = nil
	}
	e.dirty = e.dirty[:0]
	// The first Update marks the index as synced, so it is needed even without changes.
	if _, standing := e.config.Naming.Lookup(""); len(changes) > 0 || standing == trust.NamingUnread {
		e.config.Naming.Update(changes...)
	}
	return changed
}

// updateGrace starts the grace period of identities that lost their last source, and cancels it for those that have a
// source again.
func (e *Engine) updateGrace(s *serviceState, now time.Time) {
	s.tallies = slices.DeleteFunc(s.tallies, func(t tally) bool {
		if t.n > 0 {
			return false
		}
		if t.held && !e.config.Identities.Revoked(t.id) && e.admitGrace(s) {
			until := now.Add(Grace)
			s.leaving = append(s.leaving, graceEntry{t.id, until})
			e.leaving = append(e.leaving, graceExpiry{until, s, t.id})
			if len(e.leaving) == 1 {
				notify.Wake(e.wake)
			}
		}
		return true
	})
	for i := range s.tallies {
		s.tallies[i].held = true
	}
	if len(s.leaving) > 0 {
		s.leaving = slices.DeleteFunc(s.leaving, func(l graceEntry) bool { return s.tallies.of(l.id) > 0 })
	}
}

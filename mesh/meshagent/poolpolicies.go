package meshagent

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/sds"
)

// firstPoliciesWait is how long a workload's first callers wait for its policies.
const firstPoliciesWait = 3 * time.Second

// poolPolicies carries the policies of many workloads over one Sync stream. A workload subscribes when a proxy first
// requests them, so one without a proxy costs neither the agent nor the server anything. nodePolicies and
// machinePolicies embed it, and add the methods Subscriptions and Take of client.Policies.
type poolPolicies struct {
	services []sds.Service
	changed  notify.Signal

	mu         sync.Mutex               // guards the rest, and the embedding type's fields; taken before the pool's
	workloads  map[string]*subscription // by key
	subscribed uint64                   // how many have subscribed so far
}

// subscription is the policies of one workload of a pool.
type subscription struct {
	*Rules
	key     string          // a pod's UID, or the path of a machine's workload
	pod     *pod            // nil on a machine
	order   uint64          // 1 for the first workload that subscribed, and so on
	waiting context.Context // canceled once policies are known, or after firstPoliciesWait
}

// open creates the services and the metrics.
func (p *poolPolicies) open(source rulesSource, c RulesConfig) (err error) {
	c.Metrics.MustRegister(RuleCollectors(func() []*Rules {
		return collect.Map(p.all(), func(s *subscription) *Rules { return s.Rules })
	})...)
	p.services, err = ruleServices(source, c)
	return err
}

// start subscribes a workload until ctx is canceled. mu is held.
func (p *poolPolicies) start(ctx context.Context, owner *pool, s *subscription) {
	waiting, stopWaiting := context.WithTimeout(ctx, firstPoliciesWait)
	s.waiting = waiting
	p.subscribed++
	s.order = p.subscribed
	p.workloads = collect.Put(p.workloads, s.key, s)
	owner.spawn(ctx, s.Table.Run)
	tableChanged := func() <-chan struct{} {
		_, changed := s.Table.Subscriptions()
		return changed
	}
	go func() {
		defer stopWaiting()
		task.Loop{Changed: task.Signals{tableChanged}}.Run(ctx, task.Do(func() {
			if s.Ready() == nil {
				stopWaiting()
			}
			p.changed.Notify()
		}))
	}()
}

// get returns a workload's subscription, or nil.
func (p *poolPolicies) get(key string) *subscription {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.workloads[key]
}

// all returns the subscriptions, sorted by key.
func (p *poolPolicies) all() []*subscription {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.SortedFunc(maps.Values(p.workloads), func(a, b *subscription) int {
		return strings.Compare(a.key, b.key)
	})
}

func (p *poolPolicies) Leave() {
	for _, s := range p.all() {
		s.Table.Leave()
	}
}

func (p *poolPolicies) ForgetRevisions() {
	for _, s := range p.all() {
		s.Table.ForgetRevisions()
	}
}

func (p *poolPolicies) Older() bool {
	return slices.ContainsFunc(p.all(), func(s *subscription) bool { return s.Table.Older() })
}

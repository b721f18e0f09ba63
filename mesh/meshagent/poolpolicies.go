package meshagent

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/task"
)

// firstPoliciesWait is how long a workload's first callers wait for its policies.
const firstPoliciesWait = 3 * time.Second

// poolPolicies carries the policies of many workloads over one Sync stream. A workload subscribes when a proxy first
// requests them, so one without a proxy costs neither the agent nor the server anything. nodePolicies and
// machinePolicies embed it, and add the methods Subscriptions and Take of meshclient.Policies.
type poolPolicies struct {
	changed notify.Signal

	mu         sync.Mutex               // guards the rest, and the embedding type's fields; taken before the agent's
	workloads  map[string]*subscription // by key
	subscribed uint64                   // how many have subscribed so far
}

// subscription is the policies of one workload of a node or a machine.
type subscription struct {
	*Rules
	key     string          // a pod's UID, or the path of a machine's workload
	pod     agent.Pod       // nil on a machine
	order   uint64          // 1 for the first workload that subscribed, and so on
	waiting context.Context // canceled once policies are known, or after firstPoliciesWait
}

// rules returns the policies of all subscribed workloads.
func (p *poolPolicies) rules() []*Rules {
	return collect.Map(p.all(), func(s *subscription) *Rules { return s.Rules })
}

// ready returns nil, because a workload waits for its own policies.
func (*poolPolicies) ready() error { return nil }

func (*poolPolicies) notices() []string { return nil }

// start subscribes a workload until ctx is canceled. spawn runs a goroutine that the agent waits for. mu is held.
func (p *poolPolicies) start(ctx context.Context, spawn func(context.Context, agent.Component), s *subscription) {
	waiting, stopWaiting := context.WithTimeout(ctx, firstPoliciesWait)
	s.waiting = waiting
	p.subscribed++
	s.order = p.subscribed
	p.workloads = collect.Put(p.workloads, s.key, s)
	spawn(ctx, s.Table.Run)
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

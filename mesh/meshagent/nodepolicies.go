package meshagent

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/sds/socket"
)

// nodePolicies is the client.Policies of a node's pods.
type nodePolicies struct {
	poolPolicies
	node   *node
	budget *policyBudget
	listed bool // the current stream's server has listed the pods
}

// policyDir has one file per pod with its last accepted policies.
func (s *Settings) policyDir() string { return filepath.Join(s.Node.StateDir, "policies") }

func newNodePolicies(n *node, c RulesConfig) (*nodePolicies, error) {
	p := &nodePolicies{node: n, budget: newPolicyBudget()}
	return p, p.open(p, c)
}

// rulesOf returns the policies of a caller's pod.
func (p *nodePolicies) rulesOf(peer socket.Peer) (*Rules, error) {
	pod, err := p.node.podOf(context.Background(), peer)
	if err != nil {
		return nil, err
	}
	r := p.subscribe(pod)
	<-r.waiting.Done()
	return r.Rules, nil
}

// subscribe returns a pod's subscription, and starts it on first use.
func (p *nodePolicies) subscribe(pod *pod) *subscription {
	p.mu.Lock()
	defer p.mu.Unlock()
	if r := p.workloads[pod.uid]; r != nil && r.pod == pod {
		return r
	}
	// The UID matched a cgroup path, so it is safe as a file name.
	file := filepath.Join(p.node.settings.policyDir(), pod.uid)
	p.budget.add(pod.uid, pod.spec.Load().workload().Namespace)
	r := &subscription{Rules: NewRules(file, pod.spec.Load().workload(), pod.logger), key: pod.uid, pod: pod}
	r.enforced.LimitCompiled(func(size int) error { return p.budget.compiled(pod.uid, size) })
	p.start(pod.ctx, p.node.pool, r)
	return r
}

// podsListed applies changed labels and deletes the policies of evicted pods.
func (p *nodePolicies) podsListed() {
	current := collect.Index(p.node.all(), func(pod *pod) string { return pod.uid })
	defer p.changed.Notify()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.listed = true
	maps.DeleteFunc(p.workloads, func(uid string, r *subscription) bool { return current[uid] != r.pod })
	p.budget.keep(func(uid string) bool { return p.workloads[uid] != nil })
	for _, r := range p.workloads {
		r.Table.SetWorkload(r.pod.spec.Load().workload())
	}
	dir := p.node.settings.policyDir()
	files, _ := os.ReadDir(dir) // a failure is retried with the next list
	for _, f := range files {
		if current[f.Name()] == nil && !strings.Contains(f.Name(), ".") { // files being written have a dot
			durable.RemoveBounded(filepath.Join(dir, f.Name()))
		}
	}
}

// Leave is called when the Sync stream has closed. Subscriptions then wait until the next server has listed the pods.
func (p *nodePolicies) Leave() {
	p.mu.Lock()
	p.listed = false
	p.mu.Unlock()
	p.poolPolicies.Leave()
}

// Subscriptions returns the pods whose policies are wanted. A key is UID+ATTEMPT/KEY, where KEY is that of the pod's
// own table, and a new ATTEMPT makes the server send a set again that did not fit the budget. The labels are left out,
// because the server knows the pod.
func (p *nodePolicies) Subscriptions() (all []*chanceryv1.PolicyWorkload, changed <-chan struct{}) {
	changed = p.changed.Next()
	p.mu.Lock()
	listed := p.listed
	p.mu.Unlock()
	if !listed { // the server ignores requests for pods that it has not listed
		return nil, changed
	}
	// A server closes the stream of an agent that asks for more than maxNodePods. Pods that came first keep their
	// places.
	pods := p.all()
	if len(pods) > maxNodePods {
		slices.SortFunc(pods, func(a, b *subscription) int { return cmp.Compare(a.order, b.order) })
		pods = pods[:maxNodePods]
	}
	for _, r := range pods {
		asked, _ := r.Table.Subscriptions()
		attempt, refused := p.budget.state(r.pod.uid)
		for _, w := range asked {
			w.Key = fmt.Sprintf("%s+%d/%s", r.pod.uid, attempt, w.GetKey())
			w.PodUid = r.pod.uid
			w.Labels = nil
			w.Gateway = ""
			if refused {
				w.Acknowledged = 0
				w.Rejections = []*chanceryv1.PolicyRejection{{Consumer: "the agent", Why: errPolicyBudget.Error()}}
			}
			all = append(all, w)
		}
	}
	return all, changed
}

// Take passes each set from a server to its pod's table. A set that exceeds the namespace's budget is replaced by one
// that denies all traffic.
func (p *nodePolicies) Take(sets []*chanceryv1.PolicySet) {
	for _, set := range sets {
		var uid string
		uid, set.Key, _ = strings.Cut(set.GetKey(), "/")
		uid, _, _ = strings.Cut(uid, "+")
		r := p.get(uid)
		if r == nil {
			continue
		}
		if !p.budget.admit(uid, len(set.GetSet())) {
			denial := &policy.Set{Generation: set.GetGeneration(), Workload: r.Table.Status().Workload}
			p.node.config.Logger.Error("denying all traffic to a pod",
				"pod", denial.Workload.String(), "reason", errPolicyBudget.Error())
			// If encoding failed, the table would report the empty set.
			set.Set, _ = denial.Denying(policy.OverLimit(denial.Workload.Namespace, errPolicyBudget.Error())).Encode()
		}
		r.Table.Take([]*chanceryv1.PolicySet{set})
	}
}

func (p *nodePolicies) String() string {
	pods := collect.Map(p.all(), (*subscription).String)
	return cmp.Or(strings.Join(pods, "\n\n"), "No pod has requested policies.")
}

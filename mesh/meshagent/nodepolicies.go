package meshagent

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/sds/socket"
)

// nodePolicies is the meshclient.Policies of a node's pods.
type nodePolicies struct {
	poolPolicies
	node   agent.Node
	dir    string // has the cached policies, by pod UID
	logger *slog.Logger
	budget *policyBudget
	listed bool // the current stream's server has listed the pods
}

func newNodePolicies(node agent.Node, dir string, logger *slog.Logger) *nodePolicies {
	return &nodePolicies{node: node, dir: dir, logger: logger, budget: newPolicyBudget()}
}

// workloadOfPod returns the workload that policies select on.
func workloadOfPod(pod agent.PodInfo) policy.Workload {
	return policy.Workload{
		Namespace: pod.Namespace, Name: pod.Name, ServiceAccount: pod.ServiceAccount, Labels: pod.Labels,
		Gateway: policy.GatewayOf(pod.Labels),
	}
}

// rulesOf returns the policies of a caller's pod.
func (p *nodePolicies) rulesOf(peer socket.Peer) (*Rules, error) {
	pod, err := p.node.PodOf(context.Background(), peer)
	if err != nil {
		return nil, err
	}
	r := p.subscribe(pod)
	<-r.waiting.Done()
	return r.Rules, nil
}

// subscribe returns a pod's subscription, and starts it on first use.
func (p *nodePolicies) subscribe(pod agent.Pod) *subscription {
	p.mu.Lock()
	defer p.mu.Unlock()
	info := pod.Info() // with mu held, so that Listed applies any later labels
	uid := info.UID
	if r := p.workloads[uid]; r != nil && r.pod == pod {
		return r
	}
	// The UID matched a cgroup path, so it is safe as a file name.
	file := filepath.Join(p.dir, uid)
	p.budget.add(uid, info.Namespace)
	r := &subscription{Rules: NewRules(file, workloadOfPod(info), pod.Logger()), key: uid, pod: pod}
	r.enforced.LimitCompiled(func(size int) error { return p.budget.compiled(uid, size) })
	p.start(pod.Context(), p.node.Go, r)
	return r
}

// Listed applies changed labels and deletes the policies of evicted pods.
func (p *nodePolicies) Listed() {
	current := collect.Index(p.node.Pods(), func(pod agent.Pod) string { return pod.Info().UID })
	defer p.changed.Notify()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.listed = true
	maps.DeleteFunc(p.workloads, func(uid string, r *subscription) bool { return current[uid] != r.pod })
	p.budget.keep(func(uid string) bool { return p.workloads[uid] != nil })
	for _, r := range p.workloads {
		r.Table.SetWorkload(workloadOfPod(r.pod.Info()))
	}
	files, _ := os.ReadDir(p.dir) // a failure is retried with the next list
	for _, f := range files {
		if current[f.Name()] == nil && !strings.Contains(f.Name(), ".") { // files being written have a dot
			durable.RemoveBounded(filepath.Join(p.dir, f.Name()))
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
	// A server closes the stream of an agent that asks for more than agent.MaxNodePods. Pods that came first keep
	// their places.
	pods := p.all()
	if len(pods) > agent.MaxNodePods {
		slices.SortFunc(pods, func(a, b *subscription) int { return cmp.Compare(a.order, b.order) })
		pods = pods[:agent.MaxNodePods]
	}
	for _, r := range pods {
		asked, _ := r.Table.Subscriptions()
		attempt, refused := p.budget.state(r.key)
		for _, w := range asked {
			w.Key = fmt.Sprintf("%s+%d/%s", r.key, attempt, w.GetKey())
			w.PodUid = r.key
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
			p.logger.Error("denying all traffic to a pod",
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

// describe adds the policies of a pod that the agent serves.
func (p *nodePolicies) describe(podUID string, out *adminv1.AgentReport) {
	if r := p.get(podUID); r != nil && len(out.Identities) > 0 {
		out.Policies = r.describe()
	}
}

// Proxied reports whether a sidecar may answer a TLS handshake on a port of a pod.
func (p *nodePolicies) Proxied(pod agent.PodInfo, port uint16) bool {
	hasProxy := pod.Labels[capture.Label] != "" || pod.Labels[mesh.ProxyLabel] == mesh.ProxyLabelValue
	if !hasProxy || slices.Contains(strings.Split(pod.Labels[capture.DirectLabel], "."), strconv.Itoa(int(port))) {
		return false
	}
	mode := policy.Strict
	if r := p.get(pod.UID); r != nil {
		if set := r.Table.Status().Set; set != nil {
			mode, _ = set.Peer.At(port)
		}
	}
	return mode != policy.Disable
}

// PinnedIdentity pins none, because a pod's proxy always has the pod's own identity.
func (*nodePolicies) PinnedIdentity(socket.Peer) (string, bool) { return "", false }

package meshagent

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/trust"
)

// manyProxies is the size of machinePolicies.proxies at which the processes that have exited are dropped from it.
const manyProxies = 256

// machinePolicies is the meshclient.Policies of a machine's workloads. A workload is an identity of the form
// /ns/NAMESPACE/sa/ACCOUNT. The server takes its labels from its WorkloadEntry, and the agent learns them from the
// policy set. A subscription is never removed, because open streams refer to it.
type machinePolicies struct {
	poolPolicies
	machine agent.Machine
	dir     string // has the cached policies
	logger  *slog.Logger

	proxies map[consumers.Process]string // the path of the workload whose policies each process got
	lists   int                          // counts the lists of registrations; see Subscriptions
}

func newMachinePolicies(m agent.Machine, dir string, logger *slog.Logger) *machinePolicies {
	return &machinePolicies{machine: m, dir: dir, logger: logger, proxies: map[consumers.Process]string{}}
}

// rulesOf returns the policies of a process's default identity, which is the one that a proxy presents.
func (p *machinePolicies) rulesOf(peer socket.Peer) (*Rules, error) {
	id, running, err := p.machine.DefaultIdentity(peer)
	if err != nil {
		return nil, err
	}
	r, err := p.subscribe(running, peer, id)
	if err != nil {
		return nil, err
	}
	<-r.waiting.Done()
	return r.Rules, nil
}

// subscribe returns the subscription of an identity's workload. On first use it starts one that lasts until ctx is
// canceled. It records that the peer enforces that workload's policies.
func (p *machinePolicies) subscribe(ctx context.Context, peer socket.Peer, id trust.ID) (*subscription, error) {
	w, err := WorkloadOf(id, p.machine.Name())
	if err != nil {
		return nil, fmt.Errorf("the process's default identity is not in the mesh: %w", err)
	}
	path := id.Path()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.remember(peer, path)
	if r := p.workloads[path]; r != nil {
		return r, nil
	}
	// A SPIFFE ID has no plus sign, and its segments are safe in a file name.
	file := filepath.Join(p.dir, w.Namespace+"+"+w.ServiceAccount+suffixPolicies)
	logger := p.logger.With("workload", path)
	r := &subscription{Rules: NewRules(file, cachedWorkload(file, w), logger), key: path}
	p.denyIfRemoved(r)
	p.start(ctx, p.machine.Go, r)
	return r, nil
}

// cachedWorkload returns a workload with the labels that it has in its cache file, if that can be read.
func cachedWorkload(file string, w policy.Workload) policy.Workload {
	var cached struct{ Set json.RawMessage }
	if data, err := infile.Read(file, 2*policy.MaxSetBytes); err == nil && json.Unmarshal(data, &cached) == nil {
		return withLabelsOf(cached.Set, w)
	}
	return w
}

// withLabelsOf returns a workload with the labels of an encoded policy set. The table rejects a set that is invalid.
func withLabelsOf(set []byte, w policy.Workload) policy.Workload {
	var head struct{ Workload policy.Workload }
	if json.Unmarshal(set, &head) == nil {
		w.Labels = head.Workload.Labels
		w.Gateway = head.Workload.Gateway
	}
	return w
}

// remember records whose policies a process enforces. The caller holds mu.
func (p *machinePolicies) remember(peer socket.Peer, path string) {
	process := consumers.ProcessOf(peer)
	if process.PID == 0 || p.proxies[process] == path { // without a PID, processes cannot be told apart
		return
	}
	if len(p.proxies) >= manyProxies {
		maps.DeleteFunc(p.proxies, func(other consumers.Process, _ string) bool {
			_, err := os.Stat(fmt.Sprint("/proc/", other.PID))
			return errors.Is(err, os.ErrNotExist)
		})
	}
	p.proxies[process] = path
}

// PinnedIdentity makes a proxy keep the identity whose policies it enforces. It would otherwise serve another identity
// with the wrong policies.
func (p *machinePolicies) PinnedIdentity(peer socket.Peer) (path string, isProxy bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	path, isProxy = p.proxies[consumers.ProcessOf(peer)]
	return path, isProxy
}

// Proxied returns false, because a machine has no pods.
func (*machinePolicies) Proxied(agent.PodInfo, uint16) bool { return false }

// Listed handles a list of registrations or an eviction. A server ignores the subscriptions of identities that it does
// not know yet, so they are all made again.
func (p *machinePolicies) Listed() {
	defer p.changed.Notify()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lists++
	for _, r := range p.workloads {
		p.denyIfRemoved(r)
	}
}

// denyIfRemoved denies all traffic to a workload that has lost its registration, since its proxies still hold the
// certificate.
func (p *machinePolicies) denyIfRemoved(r *subscription) {
	if p.machine.Registered(r.key) {
		return
	}
	w := r.Table.Status().Workload
	denial := policy.NotInMesh(w.Namespace, w.ServiceAccount, "the machine has no registration for "+r.key)
	data, _ := denial.Encode() // if that failed, the table would report the empty set
	p.take(r, &chanceryv1.PolicySet{Generation: denial.Generation, Set: data})
}

// take gives a policy set to a workload's table. The agent learns the labels from the set, so it first updates the
// table's workload, and then gives the set the key that the table expects for that workload.
func (p *machinePolicies) take(r *subscription, set *chanceryv1.PolicySet) {
	before := r.Table.Status()
	r.Table.SetWorkload(withLabelsOf(set.GetSet(), before.Workload))
	asked, _ := r.Table.Subscriptions()
	set.Key = asked[0].GetKey()
	r.Table.Take([]*chanceryv1.PolicySet{set})
	if why := policy.WhyNotInMesh(r.Table.Status().Set); why != "" && why != policy.WhyNotInMesh(before.Set) {
		p.logger.Error("denying all traffic to a workload", "workload", r.key, "reason", why)
	}
}

// Take passes each set from a server to its workload, unless that has lost its registration.
func (p *machinePolicies) Take(sets []*chanceryv1.PolicySet) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, set := range sets {
		path, _, _ := strings.Cut(set.GetKey(), "+")
		if r := p.workloads[path]; r != nil && p.machine.Registered(r.key) {
			p.take(r, set)
		}
	}
}

// Subscriptions returns the registered workloads whose policies are wanted. A key is PATH+N, such as /ns/shop/sa/db+3.
// N changes with each list of registrations, so that the server sees new subscriptions. The labels are left out,
// because the server has them from the WorkloadEntry.
func (p *machinePolicies) Subscriptions() (all []*chanceryv1.PolicyWorkload, changed <-chan struct{}) {
	changed = p.changed.Next()
	p.mu.Lock()
	lists := p.lists
	p.mu.Unlock()
	for _, r := range p.all() {
		asked, _ := r.Table.Subscriptions()
		w := asked[0]
		w.Key = fmt.Sprint(r.key, "+", lists)
		w.PodUid = mesh.MachinePodUID
		w.Labels = nil
		w.Gateway = ""
		if p.machine.Registered(r.key) && len(w.Key) <= maxKey && max(len(w.Namespace), len(w.ServiceAccount)) <= maxName {
			all = append(all, w) // a server would close the stream for a longer key or name
		}
	}
	return all, changed
}

// String returns the /policies page.
func (p *machinePolicies) String() string {
	var parts []string
	for _, r := range p.all() {
		parts = append(parts, strings.TrimSpace(r.String()+"\n"+policy.WhyNotInMesh(r.Table.Status().Set)))
	}
	return cmp.Or(strings.Join(parts, "\n\n"), "No process has requested policies.")
}

// describe adds the state of the first registered workload, with the rejections of all, if there is one.
func (p *machinePolicies) describe(_ string, report *adminv1.AgentReport) {
	var out *adminv1.AgentPolicies
	var rejections []*adminv1.ProxyRejection
	for _, r := range p.all() {
		if !p.machine.Registered(r.key) {
			continue
		}
		one := r.describe()
		out = cmp.Or(out, one)
		rejections = append(rejections, one.Rejections...)
		if why := policy.WhyNotInMesh(r.Table.Status().Set); why != "" {
			rejections = append(rejections, &adminv1.ProxyRejection{
				By: mesh.NotInMeshRejecter, Resource: "the proxy of " + text.Clip(r.key, agent.MaxReportedName),
				Message: text.Clip(why, agent.MaxReportedText),
			})
		}
	}
	if out != nil {
		out.Rejections = rejections[:min(len(rejections), agent.MaxReportedNames)]
	}
	report.Policies = out
}

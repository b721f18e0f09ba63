package meshagent

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/mesh/meshsync"
	"github.com/chancery-project/chancery/policy"
)

func TestOneNamespacesPoliciesCannotFillANodeAgent(t *testing.T) {
	p := &nodePolicies{budget: newPolicyBudget(), listed: true}
	p.workloads = map[string]*subscription{}
	logger := slog.New(slog.DiscardHandler)
	p.logger = logger
	asked := func(uid string) *chanceryv1.PolicyWorkload {
		all, _ := p.Subscriptions()
		for _, w := range all {
			if w.GetPodUid() == uid {
				return w
			}
		}
		return nil
	}
	// send gives a pod a set of 2 MiB, and reports whether that is in effect.
	send := func(namespace, uid string) bool {
		w := policy.Workload{Namespace: namespace}
		if p.workloads[uid] == nil {
			p.budget.add(uid, namespace)
			p.workloads[uid] = &subscription{key: uid, Rules: NewRules("", w, logger)}
		}
		data, err := (&policy.Set{Generation: 1, Workload: w, Peer: policy.PeerModes{Mode: policy.Permissive}}).Encode()
		if err != nil {
			t.Fatal(err)
		}
		data = append(data, strings.Repeat(" ", 2<<20-len(data))...)
		p.Take([]*chanceryv1.PolicySet{{Key: asked(uid).GetKey(), Generation: 1, Set: data}})
		return p.workloads[uid].enforced.Effective().Decide(policy.Query{}).Outcome == policy.Allowed
	}
	for i := range 8 {
		if !send("tenant", fmt.Sprint(i)) {
			t.Fatalf("pod %d is closed", i)
		}
	}
	if send("tenant", "late") || !send("bank", "other") {
		t.Error("want the tenant's last pod closed, and the other namespace's open")
	}
	if p.budget.compiled("0", 1) == nil || p.budget.compiled("other", 1) != nil {
		t.Error("want further filters refused only for the tenant")
	}
	before := asked("late")
	if len(before.GetRejections()) != 1 {
		t.Errorf("the server is told %v", before)
	}
	p.budget.keep(func(uid string) bool { return uid != "0" })
	if asked("late").GetKey() == before.GetKey() || !send("tenant", "late") {
		t.Error("the pod does not get its set again although there is room")
	}
}

func TestPodsBeyondTheLimitDoNotCostTheOthersTheirStream(t *testing.T) {
	p := &nodePolicies{budget: newPolicyBudget(), listed: true}
	p.workloads = map[string]*subscription{}
	for i := range agent.MaxNodePods + 1 {
		uid := fmt.Sprintf("%04d", agent.MaxNodePods-i)
		w := policy.Workload{Namespace: "shop", ServiceAccount: "web"}
		p.budget.add(uid, w.Namespace)
		p.workloads[uid] = &subscription{key: uid, Rules: NewRules("", w, slog.New(slog.DiscardHandler)), order: uint64(i)}
	}
	asksForNewest := func() bool {
		all, _ := p.Subscriptions()
		if err := meshsync.CheckWorkloads(all); err != nil || len(all) != agent.MaxNodePods {
			t.Fatalf("%d subscriptions: %v", len(all), err)
		}
		return slices.ContainsFunc(all, func(w *chanceryv1.PolicyWorkload) bool { return w.GetPodUid() == "0000" })
	}
	if asksForNewest() {
		t.Error("the newest pod displaced an older one")
	}
	if delete(p.workloads, "0500"); !asksForNewest() {
		t.Error("the newest pod did not take a free place")
	}
}

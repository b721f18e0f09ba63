package policy

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/policy"
)

// answersOf returns the answers of replicas named a, b and so on.
func answersOf(all ...*statusResponse) (answers []statusAnswer) {
	for i, resp := range all {
		r := &client.Replica{ServerDescription: &adminv1.ServerDescription{Replica: string(rune('a' + i))}}
		answers = append(answers, statusAnswer{Replica: r, Value: resp})
	}
	return answers
}

// replicaWith is the status of one policy at a replica that has the agents of some pods. Only its agent shows that the
// pod "own" has an Envoy.
func replicaWith(t *testing.T, connected ...string) *statusResponse {
	o := opinion{cohorts: new(chanceryv1.WorkloadCohorts)}
	o.Ref = policy.Ref{Kind: "AuthorizationPolicy", Namespace: "shop", Name: "p"}
	o.Accepted = true
	o.Attached = 4
	for i, pod := range []string{"web-1", "web-2", "web-3", "own"} {
		here := strings.Contains(strings.Join(connected, " "), pod)
		enforcer := dataplane.Injected
		if pod == "own" && !here {
			enforcer = dataplane.None
		}
		v := enforcement.Authorization.Judge(enforcer, 0, here)
		if v.Gap() {
			o.Warnings = append(o.Warnings, policy.Problem{Message: v.Warning()})
		}
		o.Enforcement.Add(v, dataplane.One("shop/"+pod))
		o.Cohorts = append(o.Cohorts, enforcement.CohortVerdict{Verdict: v, Cohort: i})
		o.cohorts.All = append(o.cohorts.All,
			&chanceryv1.WorkloadCohorts_Cohort{Workloads: []string{"shop/" + pod}, Connected: here, Confirmed: here})
	}
	n := uint32(len(connected))
	o.Agents = n
	o.Acknowledged = n
	data, err := json.Marshal(o)
	if err != nil {
		t.Fatal(err)
	}
	return &statusResponse{Cohorts: o.cohorts, Policies: []*chanceryv1.PolicyStatus{one(string(data), n, n)}}
}

func TestStatusCountsEachPodOnceAcrossReplicas(t *testing.T) {
	for name, c := range map[string]struct {
		replicas []*statusResponse
		want     []string
		not      string
	}{
		"all confirmed": {
			[]*statusResponse{replicaWith(t), replicaWith(t, "web-1", "own"), replicaWith(t, "web-2", "web-3")},
			[]string{"accepted, 4 workloads, applied by 4 of 4 connected workloads (", "\n  enforced for 4 pods with an injected Envoy\n"},
			"warning",
		},
		"one at two replicas, one at none": {
			[]*statusResponse{replicaWith(t, "web-1"), replicaWith(t, "web-1", "own"), replicaWith(t, "web-2")},
			[]string{"enforced for 3 pods", "unconfirmed for 1 pod with an injected Envoy (shop/web-3): no replica has"},
			"not enforced",
		},
		"a gap": {
			[]*statusResponse{replicaWith(t, "web-1"), replicaWith(t, "web-2"), replicaWith(t, "web-3")},
			[]string{"NOT ENFORCED for 1", "enforced for 3 pods"}, "unconfirmed",
		},
	} {
		var out strings.Builder
		all, err := joinStatuses(answersOf(c.replicas...))
		if err == nil {
			err = showStatus(&out, "text", all)
		}
		for _, want := range c.want {
			if err != nil || !strings.Contains(out.String(), want) || strings.Contains(out.String(), c.not) {
				t.Errorf("%s: want %q and no %q, got %v after\n%s", name, want, c.not, err, &out)
			}
		}
	}
}

func TestExportsOfReplicasListEachWorkloadOnce(t *testing.T) {
	export := func(names ...string) (all [][]byte) {
		for _, name := range names {
			data, err := json.Marshal(policy.Workload{Namespace: "shop", Name: name})
			if err != nil {
				t.Fatal(err)
			}
			all = append(all, data)
		}
		return all
	}
	if got := withNewWorkloads(export("pod", "vm-1"), export("vm-2", "pod")); len(got) != 3 {
		t.Errorf("got %s", got)
	}
}

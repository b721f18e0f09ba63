package policy

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/server/adminflags"
)

// This file joins the policy statuses of all replicas. Each replica knows every watched pod, but only its own agents.
// So that no workload is counted twice, each replica lists its workloads by name in groups (cohorts), and gives for
// each policy a verdict on how it is enforced in each cohort.

type (
	statusResponse = chanceryv1.ListPoliciesResponse
	statusAnswer   = client.Answer[*statusResponse]
)

// fetchStatus asks every replica for its statuses and joins them. The result names the replicas that did not answer.
func fetchStatus(ctx context.Context, server *adminflags.Flags, q *chanceryv1.ListPoliciesRequest) (*listJSON, error) {
	replicas, err := client.FindReplicas(ctx, server.Path)
	if err != nil {
		return nil, err
	}
	defer replicas.Close()
	q.WantCohorts = len(replicas.Reached) > 1
	answers, silent, err := client.CallAll(ctx, replicas, serverTimeout,
		func(ctx context.Context, r *client.Replica) (*statusResponse, error) {
			return chanceryv1.NewAdminClient(r.Conn).ListPolicies(ctx, q)
		})
	if err != nil {
		return nil, err
	}
	all, err := joinStatuses(answers)
	if err != nil {
		return nil, err
	}
	for _, replica := range silent.All() {
		all.Unknown = append(all.Unknown, "the proxies of "+replica)
	}
	return all, nil
}

// opinion is one replica's status of an object.
type opinion struct {
	policyJSON
	Cohorts []enforcement.CohortVerdict `json:"cohorts"`
	cohorts *chanceryv1.WorkloadCohorts // nil if only one replica was asked
}

// joinStatuses groups the replicas' statuses by object, in the order of their first appearance, and joins each group.
func joinStatuses(answers []statusAnswer) (*listJSON, error) {
	all := &listJSON{
		Policies: []policyJSON{}, Generation: answers[0].Value.GetGeneration(),
		Failure:  client.Lines(answers, (*statusResponse).GetTrouble),
		Warnings: client.Lines(answers, (*statusResponse).GetWarnings),
	}
	var order []statusKey
	opinions := map[statusKey][]*opinion{}
	for _, a := range answers {
		all.Omitted = max(all.Omitted, a.Value.GetOmitted())
		repeats := map[statusKey]int{}
		for _, p := range a.Value.GetPolicies() {
			o, err := opinionOf(p, a.Value.GetCohorts())
			if err != nil {
				return nil, fmt.Errorf(
					"cannot parse the server's response; the server may be a different version: %w", err)
			}
			kind := statusKeyOf(&o.Status)
			key := statusKey{kind.ref, kind.cluster, repeats[kind]}
			repeats[kind]++
			if opinions[key] == nil {
				order = append(order, key)
			}
			opinions[key] = append(opinions[key], o)
		}
	}
	for _, key := range order {
		all.Policies = append(all.Policies, joinOpinions(opinions[key]))
	}
	return all, nil
}

// statusKey identifies a policy across replicas, whose files may have different paths.
type statusKey struct {
	ref     policy.Ref
	cluster string // its source, unless that is a file
	repeat  int    // tells duplicates apart
}

func statusKeyOf(s *policy.Status) statusKey {
	if strings.HasPrefix(s.Source, "cluster ") {
		return statusKey{ref: s.Ref, cluster: s.Source}
	}
	return statusKey{ref: s.Ref}
}

func opinionOf(p *chanceryv1.PolicyStatus, cohorts *chanceryv1.WorkloadCohorts) (*opinion, error) {
	o := &opinion{policyJSON: policyJSON{Agents: p.GetAgents(), Acknowledged: p.GetAcknowledged()}, cohorts: cohorts}
	if err := json.Unmarshal(p.GetStatus(), o); err != nil {
		return nil, err
	}
	for _, v := range o.Cohorts {
		if v.Cohort < 0 || v.Cohort >= len(cohorts.GetAll()) {
			return nil, fmt.Errorf("%s refers to the unknown cohort %d", o.Ref, v.Cohort)
		}
	}
	for _, r := range p.GetRejections() {
		o.Rejections = append(o.Rejections,
			rejectionJSON{r.GetResource(), r.GetConsumer(), r.GetWhy(), r.GetGeneration()})
	}
	return o, nil
}

// joinOpinions returns an object's status at all replicas. If their views of the object differ, the worst counts.
func joinOpinions(all []*opinion) policyJSON {
	if len(all) == 1 {
		return all[0].policyJSON
	}
	p := policyJSON{Status: all[0].Status, Enforcement: all[0].Enforcement}
	for _, o := range all {
		if p.Accepted && (!o.Accepted || len(o.Unresolved) > len(p.Unresolved)) {
			p.Status = o.Status
			p.Enforcement = o.Enforcement
		}
		p.Agents += o.Agents
		p.Acknowledged += o.Acknowledged
		p.Rejections = append(p.Rejections, o.Rejections...)
	}
	p.setEnforcement(joinShares(all))
	return p
}

// joinShares counts each workload once, with the verdict of the replica that knows most about it.
func joinShares(all []*opinion) (shares enforcement.Shares) {
	type judged struct {
		enforcement.Verdict
		rank int
	}
	best := map[[2]string]judged{} // by cluster and workload
	for _, o := range all {
		for _, v := range o.Cohorts {
			c := o.cohorts.GetAll()[v.Cohort]
			j := judged{v.Verdict, evidence(c, v.Verdict)}
			if j.Reason == enforcement.NoEvidence {
				j.Reason = "no replica has evidence that the proxy has it"
			}
			for _, name := range c.GetWorkloads() {
				if key := [2]string{c.GetCluster(), name}; j.rank > best[key].rank {
					best[key] = j
				}
			}
		}
	}
	for key, j := range best {
		shares.Add(j.Verdict, dataplane.One(key[1]))
	}
	return shares
}

// evidence ranks what a replica knows of a cohort; the highest rank wins. A verdict without a gap outranks one with a
// gap, because only the replica of a pod's agent may know that the pod has an Envoy, and so is in the mesh.
func evidence(c *chanceryv1.WorkloadCohorts_Cohort, v enforcement.Verdict) int {
	switch {
	case c.GetConfirmed():
		return 4
	case c.GetConnected():
		return 3
	case !v.Gap():
		return 2
	}
	return 1
}

// setEnforcement replaces one replica's view of where an object is enforced with the joined one. It also updates what
// that replica derived from its view: the number of workloads, and the warnings about gaps in enforcement.
func (p *policyJSON) setEnforcement(shares enforcement.Shares) {
	warns := func(all enforcement.Shares, w policy.Problem) bool {
		return slices.ContainsFunc(all, func(s enforcement.Share) bool { return s.Gap() && s.Warning() == w.Message })
	}
	total := shares.Total()
	if total.Workloads > p.Attached {
		p.Attached = total.Workloads
		p.Examples = total.Examples
	}
	p.Warnings = slices.DeleteFunc(p.Warnings, func(w policy.Problem) bool {
		attached := p.Attached > 0 && strings.HasPrefix(w.Message, enforcement.AttachedToNothing)
		return attached || (warns(p.Enforcement, w) && !warns(shares, w))
	})
	for _, gap := range shares.Where(enforcement.Verdict.Gap) {
		if !slices.ContainsFunc(p.Warnings, func(w policy.Problem) bool { return w.Message == gap.Warning() }) {
			p.Warnings = append(p.Warnings, policy.Problem{Message: gap.Warning()})
		}
	}
	p.Enforcement = shares
}

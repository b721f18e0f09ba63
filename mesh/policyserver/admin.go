package policyserver

import (
	"context"
	"encoding/json"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/policy/parse"
	"github.com/chancery-project/chancery/policy/percluster"
)

// Limits of responses.
const (
	maxListed  = 10_000
	maxNamed   = 20
	maxMessage = 300
)

// Admin serves the admin RPCs about policies.
type Admin struct {
	actorOf    access.ActorFunc
	recordRead access.RecordReadFunc
	parser     parse.Parser
	sources    *sources
	intake     *Intake
	attachers  *percluster.Attachers
	statuses   *objectStatuses
	clusters   *Clusters
	ignored    func() (all, unknown []string) // see Health.Ignored
	lister     *clusterLister
}

// admit identifies and records the caller.
func (a *Admin) admit(ctx context.Context, what string) error {
	return access.RecordedRead(ctx, a.actorOf, a.recordRead, what)
}

// ListPolicies returns the status of each policy object that the request selects, with its enforcers and with the
// number of agents that have acknowledged it.
func (a *Admin) ListPolicies(
	ctx context.Context, q *chanceryv1.ListPoliciesRequest,
) (*chanceryv1.ListPoliciesResponse, error) {
	if err := a.admit(ctx, "policy status"); err != nil {
		return nil, err
	}
	reports := a.statuses.reports.all()
	_, older := Older(reports)
	resp := &chanceryv1.ListPoliciesResponse{
		Trouble: append(a.sources.failures(0), older...), Generation: a.attachers.Generation(),
		Warnings: a.sources.fileWarnings(),
	}
	rolloutsOf := a.statuses.rollouts(reports)
	cohorts := newCohortList()
	if q.GetWantCohorts() {
		resp.Cohorts = cohorts.WorkloadCohorts
	}
	for _, s := range a.statuses.all() {
		otherNamespace := q.GetNamespace() != "" && s.Ref.Namespace != q.GetNamespace()
		otherName := q.GetName() != "" && s.Ref.Name != q.GetName()
		if otherNamespace || otherName {
			continue
		}
		if len(resp.Policies) == maxListed {
			resp.Omitted++
			continue
		}
		if q.GetWantCohorts() {
			s.Cohorts = cohorts.verdicts(s.sources)
		}
		text, err := json.Marshal(s)
		if err != nil {
			return nil, status.Error(codes.Internal, err.Error())
		}
		one := &chanceryv1.PolicyStatus{Status: text}
		if r := rolloutsOf(s.Source)[s.Ref]; r != nil {
			one.Agents = r.Agents
			one.Acknowledged = r.Acknowledged
			one.Rejections = r.Rejections
		}
		resp.Policies = append(resp.Policies, one)
	}
	return resp, nil
}

package policyserver

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
)

// Limits of responses.
const (
	maxListed  = 10_000
	maxNamed   = 20
	maxMessage = 300
)

// admit checks that policies are enabled, then identifies and records the caller.
func (d *Controller) admit(ctx context.Context, what string) error {
	if d == nil {
		return status.Error(codes.FailedPrecondition, "policies are not enabled: the server's config has no `policy`")
	}
	return access.RecordedRead(ctx, d.env.ActorOf, d.env.RecordRead, what)
}

// ListPolicies returns the status of each policy object that the request selects, with its enforcers and with the
// number of agents that have acknowledged it.
func (d *Controller) ListPolicies(
	ctx context.Context, q *chanceryv1.ListPoliciesRequest,
) (*chanceryv1.ListPoliciesResponse, error) {
	if err := d.admit(ctx, "policy status"); err != nil {
		return nil, err
	}
	reports := d.reports()
	_, older := Older(reports)
	resp := &chanceryv1.ListPoliciesResponse{
		Trouble: append(d.failures(0), older...), Generation: d.views.Generation(), Warnings: d.files.Warnings(),
	}
	rolloutsOf := d.rollouts(reports)
	cohorts := newCohortList()
	if q.GetWantCohorts() {
		resp.Cohorts = cohorts.WorkloadCohorts
	}
	for _, s := range d.cover(d.statuses()) {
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

// Status reports on policies for `chancery status`. It is nil if they are not configured.
func (d *Controller) Status() *health.Policies {
	if d == nil {
		return nil
	}
	out := &health.Policies{
		Unread: d.unread(), WriteError: text.Shorten(d.unwritten(health.Grace("policy.unwritten")), maxMessage),
	}
	for _, t := range d.lastingFailures() {
		if out.Error != "" {
			out.Error += "; "
		}
		out.Error = text.Shorten(out.Error+t, 10*maxMessage)
	}
	n, invalid := d.intake.Counted()
	out.Objects = n
	out.Invalid = len(invalid)
	for _, r := range invalid[:min(len(invalid), maxNamed)] {
		out.InvalidNames = append(out.InvalidNames,
			text.Shorten(fmt.Sprintf("%s at %s: %s", r.Ref, r.Source, r.Errors[0]), maxMessage))
	}
	reports := d.problems()
	rejected, rejections := Rejected(reports)
	out.Rejected = int(rejected)
	out.Rejections = rejections
	older, olderNames := Older(reports)
	out.Older = int(older)
	out.OlderNames = olderNames
	out.Unresolved, out.UnresolvedNames = d.unresolved()
	return out
}

// lastingFailures returns the failures of sources that have outlasted their grace period. While no agent gets policies,
// there is no grace period.
func (d *Controller) lastingFailures() []string {
	if d.unread() {
		return d.sourceFailures(0)
	}
	return d.sourceFailures(health.Grace("policy.failing"))
}

// Problems is the health check of the key sets, and of the failures that Status does not report yet. d may be nil.
func (d *Controller) Problems() []health.Finding {
	if d == nil {
		return nil
	}
	all := health.RetryingExcept(d.sourceFailures(0), d.lastingFailures())
	if why := d.unwritten(0); why != "" && d.unwritten(health.Grace("policy.unwritten")) == "" {
		all = append(all, health.Retrying(why)...)
	}
	return append(all,
		health.Warn("policy.jwks", "policies", "reject tokens whose keys cannot be fetched", d.missingKeys()...)...)
}

// unresolved counts the objects with unresolved references, and describes the first few.
func (d *Controller) unresolved() (n int, some []string) {
	if d.unread() || !d.intake.hasReferences() {
		return 0, nil
	}
	for _, s := range d.views.Statuses(nil) {
		if len(s.Unresolved) == 0 {
			continue
		}
		n++
		if len(some) < maxNamed {
			some = append(some, text.Shorten(fmt.Sprintf("%s: %s", s.Ref, s.Unresolved[0]), maxMessage))
		}
	}
	return n, some
}

// register registers the metrics.
func (d *Controller) register() {
	d.intake.declareLimits(d.env.Metrics)
	gauge := func(name, help string, value func() float64) {
		d.env.Metrics.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, value))
	}
	gauge("chancery_policy_objects", "Policy objects read from all sources.", func() float64 {
		n, _ := d.intake.Counted()
		return float64(n)
	})
	gauge("chancery_policy_invalid", "Invalid policy objects. Their last valid version applies; without one they deny.",
		func() float64 {
			_, invalid := d.intake.Counted()
			return float64(len(invalid))
		})
	gauge("chancery_policy_unread", "1 until every policy source has synced, else 0. Agents get no policies meanwhile.",
		func() float64 { return process.Truth(d.unread()) })
	gauge("chancery_policy_failing",
		"Policy files and resource kinds that cannot be read. Cached data is used for them.",
		func() float64 { return float64(len(d.failures(0))) })
	gauge("chancery_policy_workloads", "Workloads for which agents subscribe to policies.",
		func() float64 { return float64(d.views.Subscribed()) })
	gauge("chancery_policy_rejected", "Workloads whose proxies reject their compiled policies.", func() float64 {
		n, _ := Rejected(d.problems())
		return float64(n)
	})
	gauge("chancery_policy_older", "Workloads whose agents reject this server's policies because they have newer ones.",
		func() float64 {
			n, _ := Older(d.problems())
			return float64(n)
		})
	d.env.Metrics.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "chancery_policy_sets_total", Help: "Recomputations of a workload's policy set.",
	}, func() float64 { return float64(d.views.Touched()) }))
}

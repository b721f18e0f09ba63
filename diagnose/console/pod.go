package console

import (
	"context"
	"net/url"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/diagnose/why"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
)

// pod is the page with the report of `chancery why`.
type pod struct {
	Name, Cluster string
	Clusters      []string // to choose from; nil if there is only one
	Report        why.Report
	Invalid       string // why there is no report
}

// podPage loads the page Diagnosis.
type podPage struct{ checks []why.Extension }

// load diagnoses the pod, machine or SPIFFE ID in the parameter "name". It shows errors on the page, beside the
// form.
func (p podPage) load(ctx context.Context, survey *Survey, query url.Values) (any, error) {
	v := &pod{Name: query.Get("name"), Cluster: query.Get("cluster")}
	if id := strings.TrimSpace(v.Name); client.IsID(id) {
		if err := v.diagnoseIdentity(ctx, survey, id, p.checks); err != nil {
			v.Invalid = err.Error()
		}
		return v, nil
	}
	q, err := why.ParseSubject(v.Name, v.Cluster)
	if err != nil {
		v.Invalid = err.Error()
		return v, nil
	}
	if clusters := survey.State().Clusters; len(clusters) > 1 && q.GetPod() != "" {
		v.Clusters = collect.Map(clusters, func(c health.Cluster) string { return c.Name })
		if v.Cluster == "" {
			v.Invalid = "choose the pod's cluster"
			return v, nil
		}
	}
	// This calls why.Diagnose, because why.Inspector would wait for an update that is on its way. The page reports such
	// an update instead.
	facts := why.Facts{Request: q, Unasked: survey.Unasked}
	facts.Answers, err = Gather(survey, func(c *client.Conn) (*adminv1.InspectWorkloadResponse, error) {
		return adminv1.NewInspectionClient(c).InspectWorkload(ctx, q)
	})
	if err != nil {
		v.Invalid = err.Error() // often about the name, so the user needs the form to correct it
		return v, nil
	}
	for _, r := range survey.Replicas {
		answered := func(a *adminv1.InspectWorkloadResponse) bool { return a.GetReplica() == r.Name }
		if len(facts.Answers) < len(survey.Replicas) && !slices.ContainsFunc(facts.Answers, answered) {
			facts.Unasked = append(slices.Clip(facts.Unasked), r.Name)
		}
	}
	v.Report = why.Diagnose(facts, p.checks)
	return v, nil
}

// diagnoseIdentity sets the report for a SPIFFE ID or its path.
func (v *pod) diagnoseIdentity(ctx context.Context, survey *Survey, id string, checks []why.Extension) (err error) {
	if err := client.CheckID(id); err != nil {
		return err
	}
	v.Report, err = why.RunIdentity(ctx, survey.Address, client.FullID(id, survey.State().TrustDomain), checks)
	return err
}

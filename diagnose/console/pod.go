package console

import (
	"context"
	"net/url"
	"strings"

	"github.com/chancery-project/chancery/admin/client"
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
func (p podPage) load(ctx context.Context, visit *Visit, query url.Values) (any, error) {
	v := &pod{Name: query.Get("name"), Cluster: query.Get("cluster")}
	servers := &why.Inspector{Replicas: visit.answering(), Extensions: p.checks}
	if id := strings.TrimSpace(v.Name); client.IsID(id) {
		err := client.CheckID(id)
		if err == nil {
			v.Report, err = servers.RunIdentity(ctx, id)
		}
		v.Invalid = health.ErrorText(err)
		return v, nil
	}
	q, err := why.ParseSubject(v.Name, v.Cluster)
	if err != nil {
		v.Invalid = err.Error()
		return v, nil
	}
	if clusters := visit.State().Clusters; len(clusters) > 1 && q.GetPod() != "" {
		v.Clusters = collect.Map(clusters, func(c health.Cluster) string { return c.Name })
		if v.Cluster == "" {
			v.Invalid = "choose the pod's cluster"
			return v, nil
		}
	}
	// The page reports an update that is on its way, instead of waiting for it. An error is often about the name, so
	// the user needs the form to correct it.
	v.Report, err = servers.RunOnce(ctx, q)
	v.Invalid = health.ErrorText(err)
	return v, nil
}

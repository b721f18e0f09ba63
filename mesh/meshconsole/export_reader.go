package meshconsole

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/diagnose/console"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/parse"
	"github.com/chancery-project/chancery/policy/workloads"
	"github.com/chancery-project/chancery/trust"
)

const policySource = "the server"

// exportReader fetches and parses policy exports. It lasts as long as the console, so that a page parses only the
// objects that have changed. It is safe for concurrent use.
type exportReader struct {
	objects memo[object]
}

// object is a policy object, and the labels that it selects although they differ between the pods of a workload.
type object struct {
	policy.Object
	volatile []string
}

// fetch reads the policies from the leader, and the selected workloads from all replicas. It returns nil if the
// server has no policy configuration.
func (r *exportReader) fetch(
	ctx context.Context, visit *console.Visit, q *chanceryv1.WorkloadQuery,
) (*joinedExport, error) {
	if visit.State().Policies == nil {
		return nil, nil
	}
	exports, err := console.Ask(ctx, visit, func(c *client.Conn) (*export, error) { return fetchExport(ctx, c, q) })
	if err != nil {
		return nil, err
	}
	for _, message := range exports[0].GetSourceErrors() {
		visit.AddGap("Policies may be missing or out of date: " + message)
	}
	if exports[0].GetSummary().GetPods() >= parse.MaxExportedPods {
		visit.AddGap(fmt.Sprintf("Workloads may be missing: a server lists at most %d pods besides those "+
			"of its agents.", parse.MaxExportedPods))
	}
	m, err := r.parse(exports)
	if err != nil {
		return nil, fmt.Errorf("invalid policy export from the server: %w", err)
	}
	// Several replicas may know one workload. So they send fingerprints instead of counts, and each is counted once.
	var before, after []uint64
	for _, e := range exports {
		before = append(before, e.Summary.Before...)
		after = append(after, e.Summary.After...)
		m.accounts = append(m.accounts, e.Summary.Accounts...)
	}
	m.exports = exports
	m.notices = commonNotices(exports, m.volatile)
	m.before = len(collect.Distinct(before))
	m.after = len(collect.Distinct(after))
	m.accounts = collect.Distinct(m.accounts)
	return m, nil
}

// export is one replica's answer to a query.
type export struct {
	*chanceryv1.ExportPoliciesResponse
	pods []policy.Workload
	// notices has, by cluster and pod, the policies that its proxy does not enforce as written.
	notices map[[2]string][]enforcement.Notice
}

func fetchExport(ctx context.Context, c *client.Conn, q *chanceryv1.WorkloadQuery) (*export, error) {
	resp, err := chanceryv1.NewAdminClient(c).ExportPolicies(ctx,
		&chanceryv1.ExportPoliciesRequest{Query: q}, console.LargeResponse)
	if err != nil {
		return nil, err
	}
	e := &export{resp, make([]policy.Workload, len(resp.Workloads)), map[[2]string][]enforcement.Notice{}}
	for i, data := range resp.Workloads {
		w := struct {
			*policy.Workload
			Enforcement []enforcement.Notice `json:"enforcement"`
		}{Workload: &e.pods[i]}
		if err := json.Unmarshal(data, &w); err != nil {
			return nil, fmt.Errorf("invalid workload in the policy export: %w", err)
		}
		e.notices[[2]string{w.Cluster, w.String()}] = w.Enforcement
	}
	return e, nil
}

// parse joins the settings and policies of the first export with the workloads of all exports.
func (r *exportReader) parse(exports []*export) (m *joinedExport, err error) {
	m = new(joinedExport)
	first := exports[0]
	if err := json.Unmarshal(first.GetMesh(), &m.settings); err != nil {
		return nil, err
	}
	if len(m.settings.TrustDomains) == 0 {
		return nil, errors.New("it has no trust domain")
	}
	m.own, err = trust.ParseDomain(m.settings.TrustDomains[0])
	if err != nil {
		return nil, err
	}
	m.parser = parse.Parser{DefaultNamespace: first.GetDefaultNamespace(), RootNamespace: m.settings.RootNamespace}
	if data := first.GetLinkerd(); len(data) > 0 {
		if err := json.Unmarshal(data, &m.parser.Linkerd); err != nil {
			return nil, err
		}
	}
	m.objects, m.volatile = r.parseObjects(m.parser, first)
	for _, e := range exports {
		for _, pod := range e.pods {
			m.workloads = append(m.workloads, workloads.OfPod(pod, policySource))
		}
	}
	m.workloads = workloads.Distinguish(m.workloads, m.volatile)
	return m, nil
}

// parseObjects returns an export's policy objects, each once, and the labels that they select although those labels
// differ between the pods of a workload.
func (r *exportReader) parseObjects(parser parse.Parser, e *export) (objects []policy.Object, volatile []string) {
	settings := fmt.Sprintf("%q %q %q", parser.DefaultNamespace, parser.RootNamespace, e.GetLinkerd())
	all := r.objects.parse(settings, e.GetObjects(), func(data []byte) object {
		return object{parser.ParseJSON(data, policySource), workloads.VolatileIn(data)}
	})
	known := make(map[policy.Ref]bool, len(all))
	for _, o := range all {
		if !known[o.Ref] {
			known[o.Ref] = true
			objects = append(objects, o.Object)
			volatile = append(volatile, o.volatile...)
		}
	}
	return objects, collect.Distinct(volatile)
}

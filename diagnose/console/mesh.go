package console

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"net/url"
	"strings"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/parse"
	"github.com/chancery-project/chancery/policy/workloads"
	"github.com/chancery-project/chancery/trust"
)

const policySource = "the server"

// mesh holds the policies and workloads that a server exports.
type mesh struct {
	settings  policy.Mesh
	own       trust.Domain
	parser    parse.Parser
	objects   []policy.Object
	volatile  []string              // the selected labels that differ between the pods of a workload
	workloads []*workloads.Workload // those that the query selects, sorted by name

	exports []*export           // by replica
	notices map[string][]notice // by paging.WorkloadKey

	before, after int      // the numbers of matching workloads on each side of the query's cursor
	accounts      []string // of all workloads, if the query asks for them
}

// fetchMesh reads the policies from the leader, and the selected workloads from all replicas. It returns nil if the
// server has no policy configuration.
func fetchMesh(ctx context.Context, f *fleet, q *chanceryv1.WorkloadQuery) (*mesh, error) {
	if f.State().Policies == nil {
		return nil, nil
	}
	exports, err := gather(f, func(c *client.Conn) (*export, error) { return fetchExport(ctx, c, q) })
	if err != nil {
		return nil, err
	}
	for _, message := range exports[0].GetSourceErrors() {
		f.addGap("Policies may be missing or out of date: " + message)
	}
	if exports[0].GetSummary().GetPods() >= parse.MaxExportedPods {
		f.addGap(fmt.Sprintf("Workloads may be missing: a server lists at most %d pods besides those "+
			"of its agents.", parse.MaxExportedPods))
	}
	m, err := f.parser.parse(exports)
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
		&chanceryv1.ExportPoliciesRequest{Query: q}, largeResponse)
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

// exportParser parses policy exports. It is safe for concurrent use.
type exportParser struct {
	objects memo[object]
}

// object is a policy object, and the labels that it selects although they differ between the pods of a workload.
type object struct {
	policy.Object
	volatile []string
}

// parse builds a mesh from the settings and policies of the first export, and from the workloads of all exports.
func (p *exportParser) parse(exports []*export) (m *mesh, err error) {
	m = new(mesh)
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
	m.objects, m.volatile = p.parseObjects(m.parser, first)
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
func (p *exportParser) parseObjects(parser parse.Parser, e *export) (objects []policy.Object, volatile []string) {
	settings := fmt.Sprintf("%q %q %q", parser.DefaultNamespace, parser.RootNamespace, e.GetLinkerd())
	all := p.objects.parse(settings, e.GetObjects(), func(data []byte) object {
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

// sets returns the policies that apply to each workload.
func (m *mesh) sets(of ...*workloads.Workload) []*policy.Set {
	a := attach.NewResolving(m.parser.Resolver(), m.settings)
	a.Replace("", m.objects)
	return collect.Map(of, func(w *workloads.Workload) *policy.Set { return a.Preview(w.Workload) })
}

// find returns the workload that a link or a user names. Workloads with one name, such as two versions of a
// Deployment, differ in the variant parameter.
func (m *mesh) find(query url.Values) (*workloads.Workload, error) {
	name := query.Get("name")
	for _, w := range m.workloads {
		if query.Has("variant") && w.String() == name && variantOf(w) == query.Get("variant") {
			return w, nil
		}
	}
	// The errors of Find are replaced, because they are written for commands: they suggest flags, and assume that all
	// workloads are loaded.
	w, err := workloads.NewIndex(m.workloads).Find(name)
	switch {
	case err == nil:
		return w, nil
	case strings.Count(name, "/") != 1:
		return nil, fmt.Errorf("workload %q should be NAMESPACE/NAME", name)
	case len(m.workloads) > 1:
		return nil, fmt.Errorf("workload %s is ambiguous: several workloads or versions have that name", name)
	}
	return nil, fmt.Errorf("unknown workload %s", name)
}

// variantOf returns a checksum of a workload, by which a link tells workloads of the same name apart.
func variantOf(w *workloads.Workload) string {
	data, _ := json.Marshal(w.Workload)
	return fmt.Sprintf("%08x", crc32.ChecksumIEEE(data))
}

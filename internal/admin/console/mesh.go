package console

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"net/url"
	"slices"
	"sync"

	"github.com/chancery-project/chancery/api/chanceryv1"
	adminclient "github.com/chancery-project/chancery/internal/admin/client"
	"github.com/chancery-project/chancery/internal/policy/frontend"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/workloads"
	"github.com/chancery-project/chancery/trust"
)

const policySource = "the server"

// mesh holds the policies and workloads that a server exports.
type mesh struct {
	settings  policy.Mesh
	own       trust.Domain
	parser    frontend.Parser
	objects   []policy.Object
	workloads []*workloads.Workload // sorted by name
}

// askMesh reads the policies from the leader, and the workloads from all replicas. It returns nil if the server has no
// policy configuration.
func askMesh(ctx context.Context, f *fleet) (*mesh, error) {
	if f.State().Policies == nil {
		return nil, nil
	}
	exports, err := gather(f, func(c *adminclient.Conn) (*chanceryv1.ExportPoliciesResponse, error) {
		return chanceryv1.NewAdminClient(c).ExportPolicies(ctx, new(chanceryv1.ExportPoliciesRequest), largeResponse)
	})
	if err != nil {
		return nil, err
	}
	for _, message := range exports[0].GetSourceErrors() {
		f.Gaps = append(f.Gaps, "Policies may be missing or out of date: "+message)
	}
	if len(exports[0].GetWorkloads()) >= frontend.MaxExportedPods {
		f.Gaps = append(f.Gaps, fmt.Sprintf("Workloads may be missing: a server lists at most %d pods besides those "+
			"of its agents.", frontend.MaxExportedPods))
	}
	m, err := f.parser.parse(exports)
	if err != nil {
		return nil, fmt.Errorf("invalid policy export from the server: %w", err)
	}
	return m, nil
}

// exportParser parses policy exports. It is safe for concurrent use.
type exportParser struct {
	objects   memo[object]
	workloads memo[*workloads.Workload]
}

// object is a policy object, and the labels that it selects although they differ between the pods of a workload.
type object struct {
	policy.Object
	volatile []string
}

func (p *exportParser) parse(exports []*chanceryv1.ExportPoliciesResponse) (m *mesh, err error) {
	m, first := new(mesh), exports[0]
	if err := json.Unmarshal(first.GetMesh(), &m.settings); err != nil {
		return nil, err
	}
	if len(m.settings.TrustDomains) == 0 {
		return nil, errors.New("it has no trust domain")
	}
	if m.own, err = trust.ParseDomain(m.settings.TrustDomains[0]); err != nil {
		return nil, err
	}
	m.parser = frontend.Parser{DefaultNamespace: first.GetDefaultNamespace(), RootNamespace: m.settings.RootNamespace}
	if data := first.GetLinkerd(); len(data) > 0 {
		if err := json.Unmarshal(data, &m.parser.Linkerd); err != nil {
			return nil, err
		}
	}
	var volatile []string
	var parsing sync.WaitGroup
	parsing.Go(func() { m.objects, volatile = p.parseObjects(m.parser, first) })
	m.workloads, err = p.parseWorkloads(exports)
	if parsing.Wait(); err != nil {
		return nil, err
	}
	m.workloads = workloads.Distinguish(m.workloads, volatile)
	return m, nil
}

func (p *exportParser) parseObjects(
	parser frontend.Parser, e *chanceryv1.ExportPoliciesResponse,
) (objects []policy.Object, volatile []string) {
	settings := fmt.Sprintf("%q %q %q", parser.DefaultNamespace, parser.RootNamespace, e.GetLinkerd())
	all, _ := p.objects.parse(settings, e.GetObjects(), func(data []byte) (object, error) {
		return object{parser.ParseJSON(data, policySource), workloads.VolatileIn(data)}, nil
	})
	known := make(map[policy.Ref]bool, len(all))
	for _, o := range all {
		if !known[o.Ref] {
			known[o.Ref] = true
			objects, volatile = append(objects, o.Object), append(volatile, o.volatile...)
		}
	}
	slices.Sort(volatile)
	return objects, slices.Compact(volatile)
}

// parseWorkloads lists a pod once, although all replicas watch it.
func (p *exportParser) parseWorkloads(exports []*chanceryv1.ExportPoliciesResponse) ([]*workloads.Workload, error) {
	var raw [][]byte
	for _, e := range exports {
		raw = append(raw, e.GetWorkloads()...)
	}
	return p.workloads.parse("", raw, func(data []byte) (*workloads.Workload, error) {
		var w policy.Workload
		err := json.Unmarshal(data, &w)
		return workloads.OfPod(w, policySource), err
	})
}

// sets returns the policies that apply to each workload.
func (m *mesh) sets(of ...*workloads.Workload) []*policy.Set {
	plain := make([]policy.Workload, len(of))
	for i, w := range of {
		plain[i] = w.Workload
	}
	sets, _ := attach.SetsWith(m.parser.Resolver(), m.settings, m.objects, plain)
	return sets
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
	return workloads.Find(m.workloads, name)
}

func variantOf(w *workloads.Workload) string {
	data, _ := json.Marshal(w.Workload)
	return fmt.Sprintf("%08x", crc32.ChecksumIEEE(data))
}

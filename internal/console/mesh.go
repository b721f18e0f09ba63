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
	"github.com/chancery-project/chancery/internal/adminclient"
	"github.com/chancery-project/chancery/internal/frontend"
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
	m, err := parseMesh(exports)
	if err != nil {
		return nil, fmt.Errorf("invalid policy export from the server: %w", err)
	}
	return m, nil
}

func parseMesh(exports []*chanceryv1.ExportPoliciesResponse) (m *mesh, err error) {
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
	parsing.Go(func() { m.objects, volatile = parseObjects(m.parser, first.GetObjects()) })
	m.workloads, err = parseWorkloads(exports)
	if parsing.Wait(); err != nil {
		return nil, err
	}
	m.workloads = workloads.Distinguish(m.workloads, volatile)
	return m, nil
}

// parseObjects also returns the labels that policies select although they differ between the pods of a workload.
func parseObjects(parser frontend.Parser, raw [][]byte) (objects []policy.Object, volatile []string) {
	known := make(map[policy.Ref]bool, len(raw))
	for _, data := range raw {
		if o := parser.ParseJSON(data, policySource); !known[o.Ref] {
			known[o.Ref] = true
			objects, volatile = append(objects, o), append(volatile, workloads.VolatileIn(data)...)
		}
	}
	slices.Sort(volatile)
	return objects, slices.Compact(volatile)
}

func parseWorkloads(exports []*chanceryv1.ExportPoliciesResponse) (all []*workloads.Workload, _ error) {
	seen := make(map[string]bool, len(exports[0].GetWorkloads())) // replicas watch the same pods
	for _, e := range exports {
		for _, data := range e.GetWorkloads() {
			if seen[string(data)] {
				continue
			}
			seen[string(data)] = true
			var w policy.Workload
			if err := json.Unmarshal(data, &w); err != nil {
				return nil, err
			}
			all = append(all, workloads.OfPod(w, policySource))
		}
	}
	return all, nil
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

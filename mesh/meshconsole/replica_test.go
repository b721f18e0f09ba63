package meshconsole

import (
	"context"
	"encoding/json"
	"slices"
	"testing"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/diagnose/console"
	"github.com/chancery-project/chancery/diagnose/console/consoletest"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/mesh/workloadlist"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/parse"
)

// fakeReplica is a replica with policies and pods. test/console uses a real server.
type fakeReplica struct {
	consoletest.Replica
	pods    []policy.Workload
	objects [][]byte
	notices map[string][]enforcement.Notice   // by pod
	mesh    *chanceryv1.GetMeshStatusResponse // nil if it has none
}

func (r *fakeReplica) ExportPolicies(
	_ context.Context, req *chanceryv1.ExportPoliciesRequest,
) (resp *chanceryv1.ExportPoliciesResponse, err error) {
	resp = &chanceryv1.ExportPoliciesResponse{Objects: r.objects}
	pods := r.pods
	if req.GetQuery().GetWantCoverage() {
		var parser parse.Parser
		a := attach.NewResolving(parser.Resolver(), policy.Mesh{TrustDomains: []string{"example.org"}})
		for _, data := range r.objects {
			a.Put("", parser.ParseJSON(data, ""))
		}
		pods, resp.Summary = nil, workloadlist.CoverWorkloads(slices.Values(pods), r.objects, a.Preview,
			func(_, _, pod string) []enforcement.Notice { return r.notices[pod] })
	} else {
		pods, resp.Summary, err = workloadlist.SelectWorkloads(req.GetQuery(), slices.Values(pods), r.objects)
		if err != nil {
			return nil, err
		}
	}
	for _, pod := range pods {
		data, err := json.Marshal(struct {
			policy.Workload
			Enforcement []enforcement.Notice `json:"enforcement,omitempty"`
		}{pod, r.notices[pod.Name]})
		if err != nil {
			return nil, err
		}
		resp.Workloads = append(resp.Workloads, data)
	}
	resp.Mesh, err = json.Marshal(policy.Mesh{TrustDomains: []string{"example.org"}})
	return resp, err
}

func webPods(n int) []policy.Workload {
	return slices.Repeat([]policy.Workload{{Namespace: "shop", Name: "web", ServiceAccount: "web"}}, n)
}

func (r *fakeReplica) serve(t *testing.T) string {
	return r.Serve(t, r, func(g *grpc.Server) { chanceryv1.RegisterMeshServer(g, fakeMesh{status: r.mesh}) })
}

// signIn returns a browser that is signed in to a console with the mesh's pages.
func signIn(t *testing.T, servers ...string) *consoletest.Browser {
	c, err := console.Listen(console.Config{
		Admin: consoletest.Address(servers...), Extensions: []console.Extension{Extension()},
	})
	if err != nil {
		t.Fatal(err)
	}
	go c.Serve(t.Context()) // it closes the port and the connections when the test ends
	return consoletest.SignIn(t, c, c.URL())
}

// browse returns a function that fetches a page from a console for the servers.
func browse(t *testing.T, servers ...string) func(page string, want ...string) string {
	return signIn(t, servers...).Read
}

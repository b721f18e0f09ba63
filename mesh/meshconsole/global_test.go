package meshconsole

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

type fakeMesh struct {
	chanceryv1.UnimplementedMeshServer
	status *chanceryv1.GetMeshStatusResponse
}

func (m fakeMesh) GetMeshStatus(
	context.Context, *chanceryv1.GetMeshStatusRequest,
) (*chanceryv1.GetMeshStatusResponse, error) {
	if m.status == nil {
		return nil, status.Error(codes.FailedPrecondition, "the mesh is not enabled")
	}
	return m.status, nil
}

func TestRemoteEndpointsAreListed(t *testing.T) {
	replica := func(name, lost string) string {
		return (&fakeReplica{Name: name, Live: "a b", mesh: &chanceryv1.GetMeshStatusResponse{
			GlobalClusters: []*chanceryv1.GlobalCluster{
				{Name: "east", Own: true, PodRanges: []string{"10.1.0.0/16"}}, {Name: "west", Error: lost},
			},
			GlobalServices: []*chanceryv1.GlobalService{
				{Name: "shop/cart", Cluster: "east", RemoteEndpoints: map[string]uint32{"west": 3}},
			},
		}}).serve(t)
	}
	get := browse(t, replica("a", "<b>refused"), replica("b", "")) // b leads
	if body := get("global", "10.1.0.0/16", "shop/cart", "3 in west", "calls leave the cluster", "unreachable",
		"&lt;b&gt;refused"); strings.Contains(body, "<b>") {
		t.Errorf("a peer's text is not escaped:\n%s", body)
	}
	get("global?q=bank", "No Service matches")
	browse(t, (&fakeReplica{Name: "a", Live: "a"}).serve(t))("global", "are not enabled")
}

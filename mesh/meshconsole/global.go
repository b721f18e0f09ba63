package meshconsole

import (
	"context"
	"net/url"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/diagnose/console"
)

// globalServices is the page about calls between clusters.
type globalServices struct {
	console.Listing[*chanceryv1.GlobalService]
	Clusters []*chanceryv1.GlobalCluster
	Search   string
	Omitted  uint32
}

// loadGlobalServices lists the global Services that the first replica knows. A cluster is shown as unreachable if any
// replica cannot watch it.
func loadGlobalServices(ctx context.Context, visit *console.Visit, query url.Values) (any, error) {
	answers, err := console.Ask(ctx, visit, func(c *client.Conn) (*chanceryv1.GetMeshStatusResponse, error) {
		resp, err := chanceryv1.NewMeshClient(c).GetMeshStatus(ctx, &chanceryv1.GetMeshStatusRequest{},
			console.LargeResponse)
		if status.Code(err) == codes.FailedPrecondition {
			return nil, nil // it has no mesh
		}
		return resp, err
	})
	if err != nil {
		return nil, err
	}
	first := answers[0]
	v := &globalServices{
		Clusters: first.GetGlobalClusters(), Search: query.Get("q"), Omitted: first.GetGlobalServicesOmitted(),
	}
	for _, answer := range answers[1:] {
		for _, c := range answer.GetGlobalClusters() {
			i := slices.IndexFunc(v.Clusters, func(o *chanceryv1.GlobalCluster) bool { return o.Name == c.Name })
			if i >= 0 && v.Clusters[i].Error == "" {
				v.Clusters[i].Error = c.Error
			}
		}
	}
	rows := slices.DeleteFunc(first.GetGlobalServices(), func(s *chanceryv1.GlobalService) bool {
		return !visit.Search.Matches(s.Name)
	})
	v.Listing = console.Paginate(rows, "global", query)
	return v, nil
}

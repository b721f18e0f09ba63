package mesh

import (
	"strings"
	"testing"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

func TestStatusShowsRemoteEndpoints(t *testing.T) {
	s := statusOf(&chanceryv1.GetMeshStatusResponse{
		Synced: true, RemoteEndpoints: 4,
		GlobalClusters: []*chanceryv1.GlobalCluster{
			{Name: "east", Own: true, PodRanges: []string{"10.1.0.0/16"}, Services: 1, Endpoints: 2},
			{Name: "west", PodRanges: []string{"10.2.0.0/16"}, Error: "refused"},
		},
		GlobalServices: []*chanceryv1.GlobalService{
			{Name: "shop/cart", Cluster: "east", LocalEndpoints: 2, RemoteEndpoints: map[string]uint32{"west": 3, "north": 1}},
		},
	})
	for format, wanted := range map[string][]string{
		"text": {"east own 10.1.0.0/16 1 2", "west unreachable", "shop/cart east 2 1 in north, 3 in west"},
		"json": {`"remoteEndpoints": 4`, `"globalClusters": [`, `"error": "refused"`, `"west": 3`},
	} {
		var out strings.Builder
		if err := s.write(&out, format); err != nil {
			t.Fatal(err)
		}
		for _, want := range wanted {
			if !strings.Contains(strings.Join(strings.Fields(out.String()), " "), want) {
				t.Errorf("the status lacks %q:\n%s", want, &out)
			}
		}
	}
}

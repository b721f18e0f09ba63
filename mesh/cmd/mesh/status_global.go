package mesh

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/text"
)

// This file prints the part of `mesh status` about global Services: those whose clients also reach endpoints in other
// clusters.

// maxPrintedServices limits the table of global Services.
const maxPrintedServices = 20

// globalJSON is the part of statusJSON about calls between clusters.
type globalJSON struct {
	RemoteEndpoints uint32              `json:"remoteEndpoints,omitempty"`
	Clusters        []globalClusterJSON `json:"globalClusters,omitempty"`
	GlobalServices  []globalServiceJSON `json:"globalServices,omitempty"`
	ServicesOmitted uint32              `json:"globalServicesOmitted,omitempty"`
}

type globalClusterJSON struct {
	Name      string   `json:"name"`
	Own       bool     `json:"own"`
	PodRanges []string `json:"podRanges"`
	Services  uint32   `json:"services"`
	Endpoints uint32   `json:"endpoints"`
	Error     string   `json:"error,omitempty"`
}

type globalServiceJSON struct {
	Name    string            `json:"name"`
	Cluster string            `json:"cluster"`
	Local   uint32            `json:"localEndpoints"`
	Remote  map[string]uint32 `json:"remoteEndpoints"`
}

func globalOf(r *chanceryv1.GetMeshStatusResponse) globalJSON {
	g := globalJSON{RemoteEndpoints: r.GetRemoteEndpoints(), ServicesOmitted: r.GetGlobalServicesOmitted()}
	for _, c := range r.GetGlobalClusters() {
		g.Clusters = append(g.Clusters, globalClusterJSON{
			c.GetName(), c.GetOwn(), c.GetPodRanges(), c.GetServices(), c.GetEndpoints(), c.GetError(),
		})
	}
	for _, s := range r.GetGlobalServices() {
		g.GlobalServices = append(g.GlobalServices, globalServiceJSON{
			s.GetName(), s.GetCluster(), s.GetLocalEndpoints(), s.GetRemoteEndpoints(),
		})
	}
	return g
}

func (g *globalJSON) printGlobal(out io.Writer) {
	if len(g.Clusters) == 0 {
		return
	}
	clusters := cli.Table{{"CLUSTER", "STATE", "POD RANGES", "EXPORTED SERVICES", "ENDPOINTS"}}
	for _, c := range g.Clusters {
		state := "connected"
		if c.Own {
			state = "own"
		} else if c.Error != "" {
			state = "unreachable"
		}
		clusters.Add(c.Name, state, strings.Join(c.PodRanges, ","), c.Services, c.Endpoints)
	}
	shown := g.GlobalServices[:min(len(g.GlobalServices), maxPrintedServices)]
	services := cli.Table{{"GLOBAL SERVICE", "CLIENTS IN", "LOCAL ENDPOINTS", "REMOTE ENDPOINTS"}}
	for _, s := range shown {
		var remote []string
		for _, cluster := range slices.Sorted(maps.Keys(s.Remote)) {
			remote = append(remote, fmt.Sprintf("%d in %s", s.Remote[cluster], cluster))
		}
		services.Add(s.Name, s.Cluster, s.Local, strings.Join(remote, ", "))
	}
	fmt.Fprintln(out)
	_ = clusters.Print(out)
	if len(shown) > 0 {
		fmt.Fprintln(out)
		_ = services.Print(out)
	}
	if more := len(g.GlobalServices) - len(shown) + int(g.ServicesOmitted); more > 0 {
		fmt.Fprintf(out, "and %s; -o json lists up to 1,000\n", text.Count(more, "more global Service"))
	}
}

package platforms

import (
	"slices"
	"testing"

	"github.com/chancery-project/chancery/mesh/kuma"
	"github.com/chancery-project/chancery/mesh/meshserver"
)

// The values that the guides for Kuma, Istio and SPIRE give reach the configs.
func TestValuesForTakingOver(t *testing.T) {
	all := render(t, "--set=mesh.enabled=true,mesh.passthrough=false,mesh.config.kuma.mode=enforce",
		"--set=kuma.installCRDs=true,agent.config.federateROOTCA=true", "--set-json=server.config.siblings=[]")
	s := loadServerConfig(t, all)
	mesh := s.Extensions[0].(*meshserver.Config).Mesh
	if *mesh.Passthrough || mesh.Kuma.Mode != kuma.Enforce || s.Siblings == nil {
		t.Errorf("the mesh is %+v, and the siblings are %#v", mesh, s.Siblings)
	}
	if agent := configOf(t, all, "chancery-agent", "agent.yaml"); agent["federateROOTCA"] != true {
		t.Errorf("the agent's config is %v", agent)
	}
}

func TestIstiosTokenAudience(t *testing.T) {
	for value, want := range map[string][]string{
		"": {"istio-ca", "chancery"}, "mine": {"mine", "chancery"}, "chancery": {"chancery"},
	} {
		c := loadServerConfig(t, render(t, "--set=istio.enabled=true,istio.tokenAudience="+value)).Clusters[0]
		if !slices.Equal(c.Audiences, want) || !c.InCluster {
			t.Errorf("with the audience %q, the cluster is %+v", value, c)
		}
	}
}

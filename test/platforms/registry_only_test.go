package platforms

import (
	"testing"
)

func TestEveryMeshEnforcesRegistryOnlyUnlessItOptsOut(t *testing.T) {
	const mesh = "--set=mesh.enabled=true"
	expect := func(t *testing.T, when string, all objects, want bool) {
		t.Helper()
		settings := configOf(t, all, "chancery", "server.yaml")["mesh"].(map[string]any)
		if got := settings["enforceRegistryOnly"] != false; got != want {
			t.Errorf("%s, enforceRegistryOnly is %t", when, got)
		}
	}
	const off = "--set=mesh.config.enforceRegistryOnly=false"
	expect(t, "without a cluster", render(t, mesh), true)
	expect(t, "without a cluster, after opting out", render(t, mesh, off), false)
	k := newReleaseCluster(t)
	expect(t, "after an installation", k.upgrade(t, chart, mesh), true)
	k.upgrade(t, releasedChart(t), mesh, off)
	expect(t, "after an upgrade with the release's opt-out", k.upgrade(t, chart, "--reuse-values"), false)
}

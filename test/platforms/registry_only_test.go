package platforms

import (
	"testing"
)

func TestOnlyNewMeshesEnforceRegistryOnlyByDefault(t *testing.T) {
	const mesh = "--set=mesh.enabled=true"
	expect := func(t *testing.T, when string, all objects, want bool) {
		t.Helper()
		settings := configOf(t, all, "chancery", "server.yaml")["mesh"].(map[string]any)
		if got := settings["enforceRegistryOnly"] == true; got != want {
			t.Errorf("%s, enforceRegistryOnly is %t", when, got)
		}
	}
	w := newWorld(t)
	expect(t, "after an installation", w.upgrade(t, chart, mesh), true)
	expect(t, "after its upgrade", w.upgrade(t, chart, mesh), true)
	w.upgrade(t, releasedChart(t), mesh)
	expect(t, "after an upgrade from the release", w.upgrade(t, chart, mesh), true)
	w.upgrade(t, releasedChart(t), mesh, "--set=mesh.config.enforceRegistryOnly=false")
	expect(t, "after an upgrade of a mesh without it", w.upgrade(t, chart, mesh), false)
	expect(t, "after opting in", w.upgrade(t, chart, mesh, "--set=mesh.config.enforceRegistryOnly=true"), true)
	expect(t, "after opting out", w.upgrade(t, chart, mesh, "--set=mesh.config.enforceRegistryOnly=false"), false)
	expect(t, "without a cluster", render(t, mesh), false)
}

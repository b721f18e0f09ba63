package platforms

import (
	"path/filepath"
	"testing"

	"github.com/chancery-project/chancery/test/process"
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
	upgradeFrom := func(commit string, want bool) {
		t.Run(commit, func(t *testing.T) {
			w.upgrade(t, filepath.Join(process.Tool(t, "released-"+commit), "chart"), mesh)
			expect(t, "after an upgrade from the release", w.upgrade(t, chart, mesh), want)
		})
	}
	upgradeFrom("314c7f13", true)
	upgradeFrom("f902e331", true)
	upgradeFrom("33f4ec55", false)
	expect(t, "after opting in", w.upgrade(t, chart, mesh, "--set=mesh.config.enforceRegistryOnly=true"), true)
	expect(t, "after opting out", w.upgrade(t, chart, mesh, "--set=mesh.config.enforceRegistryOnly=false"), false)
	expect(t, "without a cluster", render(t, mesh), false)
}

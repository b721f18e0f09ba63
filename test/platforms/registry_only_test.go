package platforms

import (
	"path/filepath"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

func TestOnlyNewMeshesEnforceRegistryOnlyByDefault(t *testing.T) {
	const mesh = "--set=mesh.enabled=true"
	expect := func(when string, all objects, want bool) {
		t.Helper()
		settings := configOf(t, all, "chancery", "server.yaml")["mesh"].(map[string]any)
		if got := settings["enforceRegistryOnly"] == true; got != want {
			t.Errorf("%s, enforceRegistryOnly is %t", when, got)
		}
	}
	w := newWorld(t)
	expect("after an installation", w.upgrade(t, chart, mesh), true)
	expect("after its upgrade", w.upgrade(t, chart, mesh), true)
	w.upgrade(t, filepath.Join(process.Tool(t, "released-33f4ec55"), "chart"), mesh)
	expect("after an upgrade from 0.5.0", w.upgrade(t, chart, mesh), false)
	expect("after opting in", w.upgrade(t, chart, mesh, "--set=mesh.config.enforceRegistryOnly=true"), true)
	expect("after opting out", w.upgrade(t, chart, mesh, "--set=mesh.config.enforceRegistryOnly=false"), false)
	expect("without a cluster", render(t, mesh), false)
}

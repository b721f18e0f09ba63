package house

import (
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// meshPackage matches the directories of the mesh: the service registry with Kuma, the policies' controller, and
// Linkerd.
var meshPackage = regexp.MustCompile(`^internal/(mesh|policies|linkerd)(/|$)`)

// meshImporters are the other packages that import the mesh. The list should only shrink.
var meshImporters = []string{
	"cmd/chancery/agent", "cmd/chancery/dev", "cmd/chancery/mesh", "cmd/chancery/policy",
	"cmd/chancery/policy", "cmd/chancery/proxy", "cmd/chancery/why", "sync/hub",
	"diagnose/console", "admin/paging", "diagnose/why", "server/adminapi",
	"server/adminapi/scope", "agent", "fleet/peers", "server", "mesh/namingserver",
	"policy", "policy/envoy", "policy/lint", "policy/witness", "policy/workloads", "mesh/extauthz", "mesh/ecds",
}

// meshFilesOfServer are the files of server that import the mesh.
var meshFilesOfServer = []string{"config.go", "mesh.go", "mesh_settings.go"}

// The certificate authority must stay readable without the mesh. Tests may import it freely.
func TestMeshGainsNoImporters(t *testing.T) {
	var dirs, serverFiles []string
	for _, f := range sources(t, repository) {
		dir := path.Dir(f.path)
		name := path.Base(f.path)
		isTest := strings.HasSuffix(name, "_test.go") || strings.HasPrefix(dir, "test/")
		if isTest || meshPackage.MatchString(dir) || !importsMesh(f) {
			continue
		}
		if !slices.Contains(dirs, dir) {
			dirs = append(dirs, dir)
		}
		if dir == "server" {
			serverFiles = append(serverFiles, name)
		}
	}
	for _, dir := range dirs {
		if !slices.Contains(meshImporters, dir) {
			t.Errorf("%s imports the mesh; pass it a function or an interface instead", dir)
		}
	}
	for _, dir := range meshImporters {
		if !slices.Contains(dirs, dir) {
			t.Errorf("%s no longer imports the mesh; remove it from meshImporters", dir)
		}
	}
	if !slices.Equal(serverFiles, meshFilesOfServer) {
		t.Errorf("in server, %v import the mesh; want %v. Put its wiring into mesh*.go", serverFiles,
			meshFilesOfServer)
	}
}

func importsMesh(f source) bool {
	for _, spec := range f.Imports {
		dir, ours := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), module+"/")
		if ours && meshPackage.MatchString(dir) {
			return true
		}
	}
	return false
}

package cluster

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/test/process"
)

// TestCluster runs each scenario on a one-node cluster of its own.
func TestCluster(t *testing.T) {
	images := buildImages(t)
	scenarios := map[string]func(*node){"traffic": testTraffic, "reinstall": testReinstall, "injection": testInjection}
	if process.Full() {
		scenarios["sources"] = testSources
		scenarios["in-use"] = testFeaturesInUse
		scenarios["spire-pods"] = testPodsForSPIRE
		scenarios["sample"] = testSample
		scenarios["start"] = testStart
		scenarios["repairs"] = testRepairs
		scenarios["truth"] = testTruth
	}
	for name, test := range scenarios {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(startCluster(t, images, 1))
		})
	}
}

// buildImages returns a directory with the image archives that each node imports.
func buildImages(t *testing.T) string {
	images := t.TempDir()
	addImages(t, images)
	return images
}

// addImages builds the archives into a directory. It keeps the product's, if that is there.
func addImages(t *testing.T, images string) {
	for _, name := range []string{"node", "kubernetes", "etcd", "envoy"} {
		process.Tool(t, name)
	}
	testenv.NeedPrivileges(t)
	runImageScript(t, "test/cluster/testdata/images.sh", images)
}

// runImageScript runs a script that adds archives to the directory.
func runImageScript(t *testing.T, script, images string) {
	build := exec.Command("bash", script, toolsDir(t), images)
	build.Dir = process.Root(t)
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("building images with %s: %v\n%s", script, err, out)
	}
}

func toolsDir(t testing.TB) string { return filepath.Dir(process.Tool(t, "node")) }

package cluster

import (
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

// stageRelease puts the release's image, binary and chart into $images. Into $source, which replaces the checkout, it
// puts only the test's workloads and the guides.
const stageRelease = `dist=$1 arch=$2 images=$3 source=$4
	cp "$dist"/chancery_*_image.tar "$images/chancery-$arch.tar"
	cp "$dist"/chancery-*.tgz "$images/chart.tgz"
	mkdir "$images/chancery-$arch"
	tar -xf "$dist"/chancery_*_linux_"$arch".tar.gz -C "$images/chancery-$arch" chancery
	cp -r --parents test/cluster/testdata deploy/examples docs "$source"
	sed -i -e 's|deploy/helm/chancery|/images/chart.tgz|' -e '/--install/{n;s/ --set image=$IMAGE//}' \
		"$source/docs/start/install-kubernetes.md"`

// TestRelease runs the traffic scenario with what `make release` built, on a node that does not have the checkout.
func TestRelease(t *testing.T) {
	dist := os.Getenv("CHANCERY_RELEASE")
	if dist == "" {
		t.Skip("needs a built release; run make test-release")
	}
	images := t.TempDir()
	source := t.TempDir()
	stage := exec.Command("bash", "-euc", stageRelease, "bash", dist, runtime.GOARCH, images, source)
	stage.Dir = process.Root(t)
	if out, err := stage.CombinedOutput(); err != nil {
		t.Fatalf("unpacking the release: %v\n%s", err, out)
	}
	addImages(t, images)
	n := startClusterFrom(t, source, images, 1)
	if install := n.documented(guide, "Install the chart"); strings.Contains(install, "image=") {
		t.Fatalf("the install must use the chart's own image: %s", install)
	}
	// The test's workloads know the image by another name.
	n.sh(`ctr -n k8s.io images tag "$(ctr -n k8s.io images ls -q | grep -v -e ^images.test/ -e ^sha256: -e @)" $IMAGE`)
	testTraffic(n)
}

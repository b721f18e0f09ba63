package cluster

import (
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

// TestUpgrade upgrades each release that has a chart, on a one-node cluster of its own.
func TestUpgrade(t *testing.T) {
	if !process.Full() {
		t.Skip("set CHANCERY_FULL=1")
	}
	images := buildImages(t)
	for _, commit := range []string{"01e23d2c", "a5c620ea", "a6956bb2", "33f4ec55", "f902e331", lastRelease} {
		t.Run(commit, func(t *testing.T) {
			t.Parallel()
			testUpgrade(startCluster(t, images, 1), commit)
		})
	}
}

// installRelease installs a release's chart and image. All scenarios share the images, so each names its own directory.
func installRelease(n *node, commit, dir, flags string) {
	build := exec.Command("bash", "-euc", `install -D "$1/chancery" "$2/image/chancery"
		cp -rL "$1/chart" "$2/chart"
		go -C deploy/image run . -name images.test/chancery:released "$3=$2/image"`,
		"bash", process.Tool(n, "released-"+commit), filepath.Join(n.images, dir), runtime.GOARCH)
	build.Dir = process.Root(n)
	if out, err := build.CombinedOutput(); err != nil {
		n.Fatalf("building the released image: %v\n%s", err, out)
	}
	n.sh(`ctr -n k8s.io images import /images/` + dir + `/image.tar
		helm install chancery /images/` + dir + `/chart -n chancery --create-namespace --wait \
			--set image=images.test/chancery:released` + flags)
}

// testUpgrade upgrades a release's chart and image to the current ones, under traffic.
func testUpgrade(n *node, commit string) {
	n.step("install the release")
	installRelease(n, commit, "released-"+commit, fast+exposed)
	l := deployExample(n)
	stop := l.start(n)
	_, fromMachine := joinMachine(n)
	fromMachine()

	// The current templates get the release's defaults, and so none for values that are new.
	n.step("upgrade with --reuse-values")
	documented := n.documented(guide, "Upgrade")
	reusing := strings.Replace(documented, "--reset-then-reuse-values", "--reuse-values", 1)
	if reusing == documented {
		n.Fatalf("the guide no longer uses --reset-then-reuse-values: %s", documented)
	}
	n.sh(documented + " --dry-run=server")
	upgrade(n, 2, reusing)
	l.awaitRenewal(n)
	fromMachine()

	n.step("roll back to the release")
	upgrade(n, 2, "helm rollback chancery 1 -n chancery --wait")
	l.awaitRenewal(n)
	fromMachine()

	n.step("upgrade as the guide says")
	n.sh("ctr -n k8s.io images tag $IMAGE images.test/chancery:2")
	upgrade(n, 2, "IMAGE=images.test/chancery:2\n"+documented)

	n.step("rotate the release's root")
	rotateRoot(n, " --now")
	stop()
	fromMachine()
}

// upgrade runs a command that must replace all servers and agents, and keep the roots.
func upgrade(n *node, servers int, command string) {
	n.Helper()
	const pods = "kubectl get pods -A -l 'app.kubernetes.io/name in (chancery,chancery-agent)'" +
		" -o jsonpath={.items[*].metadata.uid}"
	roots := n.sh(showRoots)
	old := strings.Fields(n.sh(pods))
	n.sh(command)
	now := n.sh(pods)
	remains := func(uid string) bool { return strings.Contains(now, uid) }
	if len(old) != servers+1 || slices.ContainsFunc(old, remains) {
		n.Fatalf("the upgrade must replace %d servers and an agent; pods were %v and are %s", servers, old, now)
	}
	if got := n.sh(showRoots); got != roots {
		n.Fatalf("the upgrade changed the roots from\n%s\nto\n%s", roots, got)
	}
}

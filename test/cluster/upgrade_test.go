package cluster

import (
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/test/process"
)

const (
	lastRelease    = "released-70f804cba" // the tool with 0.9.0
	releasedBinary = "/images/released/image/chancery"
	upgradeData    = "test/cluster/testdata/upgrade/"

	showRotation = "admin rotate status -o json 2>/dev/null | jq -c '.rotation | {id, phase}'"
	showFormat   = "admin state upgrade --dry-run -o json 2>/dev/null | jq .from"

	// proxyStats defines a function that prints the statistics of all injected proxies that match a pattern. The
	// example's Envoys have another admin port.
	proxyStats = `stats() { for pid in $(pgrep -f '^envoy '); do
			nsenter -n -t "$pid" busybox wget -qO- "http://127.0.0.1:15000/stats?filter=$1" 2>/dev/null || true
		done; }
		`
	showConnected = proxyStats + `stats '^control_plane.connected_state|listeners_warming' | grep -E 'state: 0|warming: [1-9]' ||
		echo 'all connected'`
)

// TestUpgrade upgrades the last release, rolls back with Helm alone, and upgrades again. All that happens during a root
// rotation that has moved some identities. No request may be lost. Connections may be drained only when the agent
// changes its release, and must stay open until that drain ends.
func TestUpgrade(t *testing.T) {
	if !process.Full() {
		t.Skip("set CHANCERY_FULL=1")
	}
	images := buildImages(t)
	runImageScript(t, upgradeData+"image.sh", images)
	n := startCluster(t, images, 1)

	n.step("install the release")
	n.sh(nameProxyImage)
	installRelease(n, "released", fast+exposed+" --set mesh.enabled=true,mesh.installCRDs=true")
	checkOut(n, "/images/released/chart", releasedBinary)
	l := deployExample(n)
	j := deployHeldConnections(n)
	stop := l.start(n)
	_, fromMachine := joinMachine(n)
	fromMachine()

	n.step("move one namespace to a new root")
	oldRoot := n.sh(showRoots)
	n.sh("admin rotate start --root --now --namespace back")
	n.await(showRotation, `"phase":"issue"`)
	rotation := n.sh(showRotation)
	draining := countDraining(n)
	expectUndisturbed := func() {
		n.Helper()
		fromMachine()
		expectCleanStatus(n)
		j.awaitProgress(n)
		j.reportLosses(n)
		expectNoCrash(n)
		if now := countDraining(n); now > draining {
			n.Errorf("the proxies drain %d listeners and chains, but only %d for the change of release", now, draining)
		}
	}
	change := func(command string) {
		upgrade(n, 2, command)
		n.await(showConnected, "all connected")
		j.awaitProgress(n)
		draining = countDraining(n)
		n.Log(n.sh(proxyStats + "stats 'listener_manager.(total|listener_(added|modified|removed|in_place))'"))
	}
	upgradeToCurrent := func() {
		checkOut(n, "/src/deploy/helm/chancery", "/images/chancery-*/chancery")
		change(inCheckout + n.documented(guide, "Upgrade"))
		expectOutput(n, showFormat, "14")
		expectOutput(n, showRotation, rotation)
	}

	n.step("upgrade")
	upgradeToCurrent()
	l.awaitRenewal(n)
	expectUndisturbed()
	deployNewcomer(n, j)

	n.step("roll back")
	change("helm rollback chancery 1 -n chancery --wait")
	checkOut(n, "/images/released/chart", releasedBinary)
	expectOutput(n, showFormat, "14")
	expectOutput(n, showRotation, rotation)
	l.awaitRenewal(n)
	expectUndisturbed()

	n.step("a pod of this release starts again under the release's agent")
	n.sh(`kubectl -n front delete pod newcomer --timeout 1m; kubectl create -f /root/newcomer.json
		kubectl -n front wait --for=condition=Ready --timeout=3m pod/newcomer
		kubectl -n front delete pod newcomer --timeout 1m`)
	j.pods--

	n.step("upgrade again, and finish the rotation")
	upgradeToCurrent()
	expectUndisturbed()
	n.sh("admin rotate issue --share 100; admin rotate status -w")
	if strings.Contains(n.sh(showRoots), oldRoot) {
		n.Error("the old root is still trusted")
	}
	expectUndisturbed()
	stop()
	n.Logf("the judge reported %d successes and %d failures", j.successes, j.failures)
}

// deployHeldConnections starts two injected pods. One calls the other on new connections, and on an HTTP and a TCP
// connection that must stay open. Its verdicts count from the time when all four succeed.
func deployHeldConnections(n *node) *judges {
	const tasks = 4
	n.await("kubectl apply -f "+upgradeData+"namespaces.yaml && echo 'all applied'", "all applied")
	n.await("kubectl -n back run test --image $IMAGE --dry-run=server -o json", "chancery-proxy")
	n.sh("kubectl apply -f " + upgradeData + `pods.yaml
		kubectl wait -A --for=condition=Ready --timeout=3m pod -l 'app in (ledger,caller)'`)
	j := &judges{pods: 1, read: map[string]int{}}
	process.Eventually(n, timeout, "each of the judge's tasks succeeds", func() error {
		time.Sleep(time.Second)
		byTask := verdicts(n)
		if len(byTask) != tasks {
			return fmt.Errorf("%d of %d tasks have a verdict", len(byTask), tasks)
		}
		for task, lines := range byTask {
			if len(lines) < 3 {
				return fmt.Errorf("%s has only just begun", task)
			}
			for _, line := range lines[len(lines)-3:] {
				if !strings.HasPrefix(line.text, "ok") {
					return errors.New(line.text)
				}
			}
			j.read[task] = len(lines)
		}
		return nil
	})
	return j
}

// deployNewcomer adds a judge that this release injects. Its manifest keeps those containers after a rollback.
func deployNewcomer(n *node, j *judges) {
	n.sh(`kubectl -n front create --dry-run=server -o json -f - <<<'{apiVersion: v1, kind: Pod,
		metadata: {name: newcomer, labels: {app: newcomer}}, spec: {serviceAccountName: caller, containers: [{name: judge,
		image: "images.test/judge:1", args: ["call=http://ledger.back.svc.cluster.local.:8080",
		"call=http://ledger.back.svc.cluster.local.:9000"]}]}}' |
		jq 'del(.status, .metadata.uid) | .metadata.labels["chancery.dev/inject"] = "disabled"' >/root/newcomer.json
		kubectl create -f /root/newcomer.json
		kubectl -n front wait --for=condition=Ready --timeout=3m pod/newcomer`)
	j.pods++
}

// countDraining returns how many listeners and filter chains the injected proxies drain. Envoy closes their connections
// only after ten minutes.
func countDraining(n *node) (total int) {
	n.Helper()
	stats := n.sh(proxyStats + "stats 'listener_manager.total_.*_draining'")
	lines := strings.Split(stats, "\n")
	if len(lines) < 4 || len(lines)%2 != 0 {
		n.Errorf("want two gauges of each proxy, and at least two proxies, got:\n%s", stats)
		return 0
	}
	for _, line := range lines {
		_, value, _ := strings.Cut(line, ": ")
		count, err := strconv.Atoi(value)
		n.check(err)
		total += count
	}
	return total
}

func expectOutput(n *node, script, want string) {
	n.Helper()
	if got, err := n.try(script); err != nil || got != want {
		n.Errorf("%s: want %q, got %q, %v", script, want, got, err)
	}
}

// expectCleanStatus allows for the doubt that `status` has about servers that have just started.
func expectCleanStatus(n *node) {
	n.Helper()
	if err := process.Poll(settling, func() (bool, error) {
		err := statusIsClean(n)
		if err != nil {
			time.Sleep(2 * time.Second) // kubectl is expensive
		}
		return false, err
	}); err != nil {
		n.Error(err)
	}
}

// installRelease installs the last release's chart and image. Scenarios share the images, so each names a directory.
func installRelease(n *node, dir, flags string) {
	build := exec.Command("bash", "-euc", `install -D "$1/chancery" "$2/image/chancery"
		cp -rL "$1/chart" "$2/chart"
		go -C deploy/image run . -name images.test/chancery:released "$3=$2/image"`,
		"bash", process.Tool(n, lastRelease), filepath.Join(n.images, dir), runtime.GOARCH)
	build.Dir = process.Root(n)
	if out, err := build.CombinedOutput(); err != nil {
		n.Fatalf("building the released image: %v\n%s", err, out)
	}
	n.sh(`ctr -n k8s.io images import /images/` + dir + `/image.tar
		helm install chancery /images/` + dir + `/chart -n chancery --create-namespace --wait \
			--set image=images.test/chancery:released` + flags)
}

// upgrade runs a command that must replace all servers and agents, and keep the roots.
func upgrade(n *node, servers int, command string) {
	n.Helper()
	defer func(began time.Time) { n.upgrades = append(n.upgrades, [2]time.Time{began, time.Now()}) }(time.Now())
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

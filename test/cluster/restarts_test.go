package cluster

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/test/process"
)

const restartsData = "test/cluster/testdata/restarts/"

// restartsTest is a cluster whose programs reload nothing by themselves, and their traffic.
type restartsTest struct {
	*callers
	proxies   *load
	period    string        // of the kubelet; empty for the default
	patience  time.Duration // for one rotation
	alone     time.Duration // what a rotation took with proxies alone; zero if that part has not run
	deployed  map[string]bool
	evictions evictionLog
	waits     string // what the gates have waited for
}

// TestRestarts rotates the root under programs that are signaled or restarted. With the default waits, that takes
// hours. KUBELET_SYNC=2s gives the kubelet and the servers that period instead of a minute, and also shortens SVIDs,
// restarts.timeout and the other waits. Each part deploys what it needs, so it can run alone.
func TestRestarts(t *testing.T) {
	if !process.Full() {
		t.Skip("takes many minutes; set CHANCERY_FULL=1")
	}
	for _, tool := range []string{"nginx", "jdk", "cert-manager", "cert-manager.yaml"} {
		process.Tool(t, tool)
	}
	images := buildImages(t)
	runImageScript(t, restartsData+"image.sh", images)
	n := startCluster(t, images, 1)
	r := &restartsTest{
		callers: &callers{checked: map[string]int{}}, deployed: map[string]bool{},
		period: os.Getenv("KUBELET_SYNC"), patience: 2 * time.Hour,
	}
	if r.period != "" {
		r.patience = 20 * time.Minute
	}
	r.install(n)
	for _, part := range []struct {
		name string
		test func(*node)
	}{
		{"proxies alone", func(n *node) { r.alone = r.timeRotation(n) }}, {"signals", r.signals},
		{"bystanders", r.addBystanders}, {"rotation", r.rotation}, {"rollback", r.rollback},
		{"failed replacement", r.failedReplacement}, {"theft", r.theft},
	} {
		n.run(part.name, func(n *node) {
			defer describeSecrets(n)
			defer r.checkNoneLost(n)
			defer r.checkBystanders(n)
			part.test(n)
		})
	}
}

func (r *restartsTest) install(n *node) {
	n.step("install")
	values := " --set certManager.enabled=true,dnsNames.enabled=true"
	if r.period != "" {
		values += ",server.config.publishing.kubeletSync=" + r.period + ",server.config.publishing.reread=1s" +
			",server.config.profile.defaultTTL=1m,server.config.profile.maxTTL=1m,server.config.connections.drainDelay=1s"
	}
	n.sh("mkdir -m 777 /results; touch /results/{signals,handovers}\n" +
		n.documented(guide, "Install the chart") + values)
	n.sh("/images/cert-manager -kubeconfig $KUBECONFIG >/run/cert-manager.out 2>/var/log/node/cert-manager.log &")
	n.sh("for name in shop data; do kubectl create namespace $name; done")
	watchEvictions(n)
	r.proxies = deployExample(n)
	n.await("cat /run/cert-manager.out", "ready")
}

// first reports whether something has yet to be deployed, and notes that it will be.
func (r *restartsTest) first(name string) bool {
	defer func() { r.deployed[name] = true }()
	return !r.deployed[name]
}

func (r *restartsTest) addNginx(n *node) {
	if r.first("nginx") {
		n.sh("ctr -n k8s.io images tag images.test/restarts:1 docker.io/library/nginx:stable\n" +
			n.documented("docs/identities/files.md", "A pod's volume") + "\nkubectl apply -f " + restartsData + "nginx.yaml")
		r.watch(n, "nginx")
	}
}

// allowRestarts follows the manual.
func (r *restartsTest) allowRestarts(n *node) {
	if !r.first("restarts") {
		return
	}
	n.step("allow restarts")
	const ask = "kubectl annotate --overwrite namespace shop chancery.dev/reload=restart"
	n.await(ask+" --dry-run=server", "the servers may not evict pods")
	values := ""
	if r.period != "" {
		values = " --set server.config.rotation.readers=5s,server.config.restarts.timeout=90s"
	}
	n.sh(n.documented(chartGuide, "Allow restarts") + values)
	if out := n.sh(ask); strings.Contains(out, "Warning") {
		n.Error(out)
	}
}

// addPrograms deploys all that must lose no request.
func (r *restartsTest) addPrograms(n *node) {
	r.allowRestarts(n)
	r.addNginx(n)
	if !r.first("programs") {
		return
	}
	n.step("deploy Java and etcd")
	applyQuietly(n, "cat "+restartsData+"java.yaml; echo ---; cat "+restartsData+"etcd.yaml")
	n.sh("kubectl -n shop rollout status deployment/server; kubectl -n data rollout status statefulset/etcd")
	r.watch(n, "java")
	r.watch(n, "etcd")
	awaitHealthy(n)
}

// applyQuietly applies what a script prints, which must cause no warning about the annotation.
func applyQuietly(n *node, script string) {
	n.Helper()
	n.await("{ "+script+"; } | kubectl apply -f - &>/run/applied && echo 'all applied' || cat /run/applied", "all applied")
	if out := n.sh("cat /run/applied"); strings.Contains(out, "chancery.dev/reload") {
		n.Error(out)
	}
}

// addIdle deploys two pods that read a Secret and a volume with files.
func addIdle(n *node, namespace, name, annotations string) {
	n.Helper()
	applyQuietly(n, fmt.Sprintf("sed -e s/NAMESPACE/%s/ -e s/APP/%s/g -e 's|ANNOTATIONS|%s|' %sidle.yaml",
		namespace, name, annotations, restartsData))
	n.sh("kubectl -n " + namespace + " rollout status deployment/" + name)
}

// addBystanders adds pods that opt out of their namespace's request, and pods beside ones that ask for themselves.
func (r *restartsTest) addBystanders(n *node) {
	r.addPrograms(n)
	addIdle(n, "shop", "bystander-shop", "chancery.dev/reload: none")
	addIdle(n, "data", "bystander-data", "")
	awaitHealthy(n)
}

func (r *restartsTest) checkBystanders(n *node) {
	for _, line := range slices.Concat(resultLines(n, "signals"), evictedPods(n)) {
		if strings.Contains(line, "bystander") {
			n.Errorf("a bystander was signaled or evicted: %s", line)
		}
	}
	if got := n.sh(`kubectl get pods -A -o json | jq -r '.items[] | select(.metadata.namespace != "chancery") |
		select(any(.status.containerStatuses[]?; .restartCount > 0)).metadata.name'`); got != "" {
		n.Errorf("containers have restarted in:\n%s", got)
	}
}

// start starts a root rotation, and the traffic between the proxies. It returns the root that was in use.
func (r *restartsTest) start(n *node, flags string) (old string) {
	n.Helper()
	old = n.sh(showRoots)
	n.Cleanup(r.proxies.start(n))
	n.sh("admin rotate start --root" + flags)
	return old
}

// await waits until a filter of jq is true for the rotation's status, and logs what the gates wait for.
func (r *restartsTest) await(n *node, filter string) {
	n.Helper()
	const describe = `.rotation | "\(.phase): \([.gates[]? | select(.passed | not) | "\(.name) \(.waiting)"])"`
	tick := time.Tick(2 * time.Second) // kubectl is expensive
	last := ""
	process.Eventually(n, r.patience, filter, func() error {
		<-tick
		out, _ := n.try("{ kubectl chancery rotate status -o json || true; } | jq -r 'if " + filter +
			` then "reached" else ` + describe + " end'")
		if out == "reached" {
			return nil
		} else if out != last {
			last = out
			r.waits += out
			n.Logf("%s %.900s", time.Now().UTC().Format(time.TimeOnly), out)
		}
		return errors.New(out)
	})
}

// finish waits for the end of the rotation, and reports whether only its old root is left.
func (r *restartsTest) finish(n *node, old string) (keptOld bool) {
	n.Helper()
	r.await(n, ".rotation == null")
	if roots := currentRoots(n); len(roots) != 1 {
		n.Errorf("the CA has %d roots", len(roots))
	}
	return n.sh(showRoots) == old
}

// timeRotation returns how long a root rotation takes.
func (r *restartsTest) timeRotation(n *node) time.Duration {
	awaitHealthy(n)
	n.Log(n.sh("admin rotate plan --root"))
	old := r.start(n, "")
	began := time.Now()
	if r.finish(n, old) {
		n.Error("the old root is left")
	}
	took := time.Since(began)
	n.Logf("the rotation took %v", took.Round(time.Second))
	return took
}

// signals allows for a later renewal in the phase reissue, whose time is random.
func (r *restartsTest) signals(n *node) {
	r.addNginx(n)
	if took := r.timeRotation(n); r.alone > 0 && took > r.alone+max(r.alone/2, 45*time.Second) {
		n.Errorf("the rotation took %v with nginx, and %v with proxies alone", took, r.alone)
	}
	if strings.Contains(r.waits, wait.FileReaders) {
		n.Error("the rotation has waited for " + wait.FileReaders)
	}
	r.evictions.expect(n, nil)
}

// round is what distribute and retire cost, and leaves what reissue costs.
var (
	round  = map[string]int{"shop/server": 2, "shop/client": 1, "data/etcd": 3}
	leaves = map[string]int{"shop/server": 2, "shop/client": 1}
)

func (r *restartsTest) rotation(n *node) {
	r.addPrograms(n)
	plan := n.sh("admin rotate plan --root")
	n.Log(plan)
	old := r.start(n, "")
	began := time.Now()
	r.evictions.await(n, r.patience, "distribute", "data/etcd", 2)
	n.Log(n.sh("admin rotate status"))
	killLeader(n)
	if r.finish(n, old) {
		n.Error("the old root is left")
	}
	n.Logf("the rotation took %v; etcd dropped these requests for a new leader: %q",
		time.Since(began).Round(time.Second), resultLines(n, "handovers"))
	count := r.evictions.expect(n, tally{"distribute": round, "reissue": leaves, "retire": round})
	foretold := regexp.MustCompile(`restarts\s+6\s+pods,\s+with\s+(\d+)\s+evictions`).FindStringSubmatch(plan)
	if foretold == nil || foretold[1] != strconv.Itoa(count) {
		n.Errorf("the plan foretold %q, and there were %d evictions", foretold, count)
	}
	awaitHealthy(n)
}

// killLeader kills the process of the server that has the lease.
func killLeader(n *node) {
	n.Helper()
	n.Log(n.sh(`leader=$(kubectl -n chancery-state get lease chancery-state -o jsonpath={.spec.holderIdentity} |
			grep -o '^chancery-[0-9]*')
		id=$(kubectl -n chancery get pod $leader -o jsonpath='{.status.containerStatuses[0].containerID}')
		ctr -n k8s.io tasks kill -s KILL ${id#*//}
		echo killed $leader`))
}

// rollback goes back when one of the Java servers has a leaf under the new root.
func (r *restartsTest) rollback(n *node) {
	r.addPrograms(n)
	old := r.start(n, "")
	r.evictions.await(n, r.patience, "reissue", "shop/server", 1)
	n.sh("kubectl -n shop rollout status deployment/server")
	n.Log(n.sh("admin rotate rollback"))
	forward := r.evictions.take(n)
	if !r.finish(n, old) {
		n.Error("the new root is left")
	}
	back := r.evictions.take(n)
	forward.mustBeWithin(n, tally{"distribute": round}, tally{"distribute": round, "reissue": leaves})
	back.mustBeWithin(n, tally{"reissue": {"shop/server": 1}, "retire": round},
		tally{"reissue": forward["reissue"], "retire": round})
	n.Logf("etcd has dropped these requests for a new leader: %q", resultLines(n, "handovers"))
	awaitHealthy(n)
}

// failedReplacement lets no new pod of a Deployment become ready. The rotation is left paused.
func (r *restartsTest) failedReplacement(n *node) {
	r.addPrograms(n)
	addIdle(n, "shop", "fragile", "")
	n.sh("touch /results/fragile.broken")
	r.start(n, "")
	r.await(n, ".rotation.paused")
	status, _ := n.try("admin rotate status")
	if n.Log(status); !strings.Contains(status, "shop/fragile") {
		n.Error("the status does not name the Deployment")
	}
	n.await("kubectl chancery status", "restart.blocked")
	if ready := n.sh("kubectl -n shop get deployment fragile -o jsonpath={.status.readyReplicas}"); ready != "1" {
		n.Errorf("%q of its two pods are ready", ready)
	}
	if got := r.evictions.take(n)["distribute"]["shop/fragile"]; got != 1 {
		n.Errorf("it has cost %d pods", got)
	}
	n.sh("kubectl -n shop delete deployment/fragile certificate/fragile")
}

// theft replaces a stolen root while a budget forbids every eviction of one Deployment. Such a rotation does not wait
// for every program, so requests may be lost until the others have restarted.
func (r *restartsTest) theft(n *node) {
	r.addPrograms(n)
	addIdle(n, "shop", "guarded", "")
	n.sh("kubectl -n shop create poddisruptionbudget guarded --selector app=guarded --min-available 2")
	stolen := currentRoots(n)
	n.sh("admin rotate start --root --reason compromised")
	began := time.Now()
	r.await(n, ".rotation == null or .rotation.paused")
	took := time.Since(began)
	n.Logf("the rotation took %v", took.Round(time.Second))
	if roots := currentRoots(n); len(roots) != 1 || slices.ContainsFunc(stolen, roots[0].Equal) {
		n.Fatal("a stolen root is left")
	} else if took > 15*time.Minute { // ten for the budget, and the others' restarts in the later phases
		n.Error("the budget has held the stolen root for too long")
	}
	if slices.ContainsFunc(evictedPods(n), func(pod string) bool { return strings.Contains(pod, "guarded") }) {
		n.Error("a pod was evicted against its budget")
	}
	n.await("kubectl chancery status", "disruption budget")
	n.sh("kubectl -n shop delete poddisruptionbudget guarded")
	n.await(`echo "pods=$(grep guarded /results/evicted | sort -u | wc -l)."`, "pods=2.")
	awaitHealthy(n)
	r.evictions.take(n)
	for _, name := range r.names {
		r.watch(n, name)
	}
}

package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/test/process"
)

// shortTTL is the SVID lifetime of the scenarios that must outlast several.
const shortTTL = time.Minute

// TestThreeNodes breaks clusters that are installed as the README says. Each node has a server. Requests go from an
// Envoy on n1 to one on n2. Each of the innermost subtests can also run alone. The group "mesh" has injected proxies
// instead, and needs only two nodes.
func TestThreeNodes(t *testing.T) {
	if !process.Full() {
		t.Skip("takes many minutes; set CHANCERY_FULL=1")
	}
	images := buildImages(t)
	t.Run("short", func(t *testing.T) {
		n := startCluster(t, images, 3)
		l := installAsInREADME(n, " --set server.config.profile.defaultTTL="+shortTTL.String()+
			",server.config.profile.maxTTL="+shortTTL.String())
		n.run("outage", func(n *node) {
			l.awaitSuccess(n)
			defer l.start(n)()
			testOutage(n, l)
		})
		n.run("partition", func(n *node) { testPartition(n, l) })
	})
	t.Run("mesh", func(t *testing.T) {
		addApplicationsImage(t, images)
		testMeshFailures(startCluster(t, images, 2))
	})
}

// TestRecovery has the cluster and the traffic of TestThreeNodes, with default settings. Each subtest starts from the
// state that the one before has left, but can also run alone.
func TestRecovery(t *testing.T) {
	if !process.Full() {
		t.Skip("takes many minutes; set CHANCERY_FULL=1")
	}
	n := startCluster(t, buildImages(t), 3)
	l := installAsInREADME(n, exposed)
	n.run("compromise", func(n *node) { testCompromise(n, l) })
	n.run("theft", func(n *node) { testTheft(n, l) })
	n.run("disaster", testDisaster) // must be last
}

func installAsInREADME(n *node, flags string) *load {
	n.step("install")
	install := n.documented(guide, "Install the chart")
	readme, err := os.ReadFile(filepath.Join(process.Root(n), "README.md"))
	n.check(err)
	if !strings.Contains(string(readme), "\n"+install+"\n") {
		n.Fatalf("the README does not install with the guide's command: %s", install)
	}
	n.sh(install + flags)
	if nodes := serverNodes(n); nodes != "n1 n2 n3" {
		n.Fatalf("the servers run on %q, want one on each node", nodes)
	}
	return deployExample(n)
}

func serverNodes(n *node) string {
	n.Helper()
	return n.sh("kubectl -n chancery get pods -l app.kubernetes.io/name=chancery --sort-by .spec.nodeName" +
		" -o jsonpath={.items[*].spec.nodeName}")
}

// testCompromise replaces a stolen root after two consumers have vanished with certificates that are valid for an hour.
func testCompromise(n *node, l *load) {
	const limit = time.Minute

	n.step("a machine joins and is evicted")
	agent, fromMachine := joinMachine(n)
	fromMachine()
	n.check(agent.Stop(n, timeout))
	n.sh("admin machine evict vm1 --revoke")

	n.step("n2 loses power and boots")
	const bootID = "cat /proc/" + agentPID + "/root/proc/sys/kernel/random/boot_id"
	n2 := n.on(2)
	before := n2.sh(bootID)
	n2.powerOff()
	n2.powerOn()
	n2.awaitBoot()
	// Until the kubelet reports restarts, the pods' status is from before the power cut.
	n.await(`kubectl get pods -A --field-selector spec.nodeName=n2,status.phase!=Succeeded -o json |
		jq -c '[.items[].status.containerStatuses[] | .ready and .restartCount > 0]'`, "[true,true,true,true]")
	if n2.sh(bootID) == before {
		n.Fatal("the agent sees the same boot ID after the reboot")
	}
	l.awaitSuccess(n)

	n.step("replace the root")
	defer l.start(n)()
	stolen := n.sh(showRoots)
	started := time.Now()
	n.sh("kubectl chancery rotate start --root --reason compromised")
	var removed time.Duration
	err := process.Poll(limit-time.Since(started), func() (bool, error) {
		time.Sleep(time.Second) // kubectl is expensive
		roots, err := n.try(showRoots)
		if err == nil && strings.Contains(roots, stolen) {
			err = errors.New("it is still in the bundle")
		}
		removed = time.Since(started)
		return false, err
	})
	if err != nil || removed > limit {
		status, _ := n.try("admin rotate status")
		process.LogSummary(n, status)
		n.Fatalf("the stolen root must be gone in %v; after %v: %v", limit, removed.Round(time.Second), err)
	}
	n.sh("admin rotate status -w") // ends when every proxy has acknowledged that bundle
	n.Logf("the stolen root left the bundle after %v; all consumers had confirmed that after %v",
		removed.Round(time.Second), time.Since(started).Round(time.Second))
	if got := n.sh(`admin rotate status -o json | jq -c '.past[0] | [.outcome, .overrides]'`); got != `["done",[]]` {
		n.Errorf("the rotation's outcome and overrides are %s", got)
	}
}

// testOutage keeps the API server down for three SVID lifetimes, and kills an agent meanwhile.
func testOutage(n *node, l *load) {
	start := n.stopAPIServer()
	began := time.Now()
	// The duration is the subject of this test. The agent dies after its pods' certificates have all been renewed.
	time.Sleep(shortTTL * 3 / 2)
	n.step("kill -9 of the agent on n2")
	n2 := n.on(2)
	killed := n2.sh("echo " + agentPID)
	n2.sh("kill -9 " + killed)
	n2.await(`pid=`+agentPID+`; [[ $pid != `+killed+` ]]; echo restarted`, "restarted")
	time.Sleep(3*shortTTL - time.Since(began))
	n.fails("kubectl get --raw /readyz", "refused")

	n.step("the API server returns")
	start()
	awaitHealthy(n)
	l.awaitRenewal(n)
}

const healthy = "No problems found"

func awaitHealthy(n *node) {
	n.Helper()
	n.await("kubectl chancery status", healthy)
}

// testPartition cuts off a node with a server, an agent and an Envoy.
func testPartition(n *node, l *load) {
	awaitHealthy(n)
	n.step("n2 is cut off")
	heal := n.on(2).partition()
	named := regexp.MustCompile(`\bn2\b`)
	process.Eventually(n, timeout, "status names the node", func() error {
		out, _ := n.try("kubectl chancery status")
		if strings.Contains(out, healthy) {
			n.Fatalf("status during the partition of n2:\n%s", out)
		}
		if !named.MatchString(out) {
			time.Sleep(time.Second) // kubectl is expensive
			return fmt.Errorf("it prints:\n%s", out)
		}
		n.Log(out)
		return nil
	})
	n.step("n2 is back")
	heal()
	awaitHealthy(n)
	l.awaitSuccess(n)
}

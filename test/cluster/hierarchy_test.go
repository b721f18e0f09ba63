package cluster

import (
	"encoding/base64"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

const (
	clustersGuide = "docs/clusters/layouts.md"
	inWork        = "cd /root/work; PARENT=10.201.0.1:30443\n"
)

// TestTwoClusters follows the guides for several clusters, on two clusters of one node each. The first cluster keeps
// its installation, and the second joins it in each layout in turn. Each subtest also runs alone.
func TestTwoClusters(t *testing.T) {
	if !process.Full() {
		t.Skip("two clusters take several minutes; set CHANCERY_FULL=1")
	}
	images := buildImages(t)
	hub := powerCluster(t, process.Root(t), images, "10.244", 1)
	east := powerCluster(t, process.Root(t), images, "10.245", 1)
	hub.awaitCluster()
	east.awaitCluster()
	connect(hub, east)
	for name, n := range map[string]*node{"hub": hub, "east": east} {
		n.sh(`mkdir /root/work; ln -s /src/deploy /root/work
			kubectl config set-context ` + name + ` --cluster kubernetes --user kubernetes-super-admin
			cat >/root/work/mesh.yaml <<<'` + meshValues + `'`)
	}
	hub.step("install the parent")
	hub.sh(inWork + hub.documented(clustersGuide, "Install the parent") + fast + exposed + withMesh +
		" --set server.config.profile.maxTTL=" + outageTTL)
	joinParent(hub, east)

	runOnBoth(hub, east, "parent", testParent)
	if !t.Failed() {
		runOnBoth(hub, east, "global", testGlobalService)
	}
	if !t.Failed() {
		runOnBoth(hub, east, "one CA", func(hub, east *node) {
			leaveParent(hub, east)
			testOneCA(hub, east)
		})
	}
}

// runOnBoth runs a subtest on two clusters.
func runOnBoth(a, b *node, name string, test func(a, b *node)) {
	a.run(name, func(a *node) {
		b := &node{a.T, b.cluster, b.host}
		b.stepStarted = a.stepStarted
		a.Cleanup(b.reportFailure)
		test(a, b)
	})
}

// followGuide runs a step of docs/clusters/layouts.md, with more flags.
func followGuide(n *node, heading, more string) string {
	n.Helper()
	return n.sh(inWork + n.documented(clustersGuide, heading) + more)
}

func joinParent(hub, east *node) {
	hub.step("join east")
	followGuide(hub, "Add a cluster", "")
	values := base64.StdEncoding.EncodeToString([]byte(hub.sh("cat /root/work/east.yaml") + "\n"))
	east.sh("base64 -d >/root/work/east.yaml <<<" + values)
	followGuide(east, "Install the cluster", fast+exposed+withMesh)
	hub.await(`admin downstream list -o json | jq -c '.clusters[] | [.name, .current]'`, `["east",true]`)
}

// testParent follows the rest of that guide, and rotates the root at the parent while each cluster's Envoy calls the
// other's.
func testParent(hub, east *node) {
	hub.Log(followGuide(hub, "Check it", ""))
	east.sh("helm test chancery -n chancery")
	sameRoots(hub, east)
	hub.fails(inWork+"admin downstream add east --server $PARENT", "--replace")

	hub.step("upgrade east without the join token, and back it up")
	followGuide(east, "Drop the join token", " --set server.podLabels.restarted=once")
	east.fails("kubectl -n chancery get secret chancery-join-token", "NotFound")
	if out := east.sh(east.documented(recoveryGuide, "Back up now")); !strings.Contains(out, "and verified it") {
		east.Fatalf("the backup printed:\n%s", out)
	}

	hub.step("calls between the clusters")
	fromHub := deployExample(hub)
	fromEast := deployExample(east)
	crossed := []func(){routeWeb(hub, east, "10.201.0.2"), routeWeb(east, hub, "10.201.0.1")}
	fromHub.awaitSuccess(hub)
	fromEast.awaitSuccess(east)
	stops := []func(){fromHub.start(hub), fromEast.start(east)}

	east.fails("admin rotate start --root", "parent")
	rotateAtParent(hub, east)
	for i, n := range []*node{hub, east} {
		stops[i]()
		crossed[i]()
		n.await(`{ admin status -o json || true; } | jq -c '[.complete, .findings // []]'`, "[true,[]]")
	}
}

func rotateAtParent(hub, east *node) {
	hub.step("rotate the root at the parent")
	old := hub.sh(showRoots)
	followGuide(hub, "Rotate the root", "")
	for _, n := range []*node{hub, east} {
		n.await(`admin rotate status -o json | jq -c '[.rotation, .past[0].outcome]'`, `[null,"done"]`)
	}
	sameRoots(hub, east)
	if strings.Contains(east.sh(showRoots), old) {
		east.Fatal("the old root is still trusted")
	}
}

// deleteDemo removes the applications of an earlier subtest.
func deleteDemo(nodes ...*node) {
	for _, n := range nodes {
		n.sh(`kubectl delete namespace demo --ignore-not-found --wait=false
			kubectl -n demo delete pods --all --grace-period 1`)
	}
	for _, n := range nodes {
		n.sh("kubectl delete --ignore-not-found namespace/demo pv/results; rm -rf /results")
	}
}

func leaveParent(hub, east *node) {
	hub.step("remove east")
	deleteDemo(hub, east)
	hub.sh("kubectl -n chancery rollout status statefulset/chancery")
	hub.sh("admin downstream forget east")
	east.sh("kubectl -n chancery delete service chancery-external") // the guard cannot see that it has no more users
	east.sh(east.documented(guide, "Uninstall"))
	east.sh(east.documented(chartGuide, "Delete the CA") + "\nrm -r /var/lib/chancery-agent")
}

// connect links the first nodes of two clusters, as 10.201.0.1 and 10.201.0.2. Their pods reach each other without
// NAT. Both use the same addresses for nodes and Services.
func connect(a, b *node) {
	link := exec.Command("nsenter", "-t", strconv.Itoa(a.pid), "-n", "-m",
		"ip", "link", "add", "name", "wan", "type", "veth", "peer", "name", "wan", "netns", strconv.Itoa(b.pid))
	link.Env = nodeEnv
	if out, err := link.CombinedOutput(); err != nil {
		a.Fatalf("linking the clusters: %v: %s", err, out)
	}
	for i, n := range []*node{a, b} {
		n.sh(fmt.Sprintf(`ip addr add 10.201.0.%d/24 dev wan; ip link set wan up
			ip route add %[2]s.0.0/16 via 10.201.0.%[3]d
			iptables -t nat -A POSTROUTING -o wan ! -d %[2]s.0.0/16 -j MASQUERADE`, i+1, []*node{b, a}[i].pods, 2-i))
	}
}

// routeWeb sends one cluster's calls of the Service web to the other cluster's pod. The returned function checks that
// calls took that route, and that none reached the local pod.
func routeWeb(from, to *node, address string) (check func()) {
	to.sh(`kubectl -n demo expose pod web --name web-external --type NodePort --port 8443 \
		--overrides '{"spec": {"ports": [{"port": 8443, "nodePort": 30844}]}}'`)
	from.await("busybox nc -w 2 "+address+" 30844 </dev/null && echo 'is open'", "is open")
	from.sh(`iptables -t nat -I PREROUTING -p tcp --dport 8443 -j DNAT --to ` + address + `:30844 \
		-d $(kubectl -n demo get service web -o jsonpath={.spec.clusterIP})`)
	return func() {
		rule := from.sh("iptables -t nat -L PREROUTING 1 -nvx") // the first rule, so it takes every connection
		if packets, _ := strconv.Atoi(strings.Fields(rule)[0]); packets < 100 || !strings.Contains(rule, address) {
			from.Errorf("too few calls went to the other cluster: %s", rule)
		}
	}
}

// sameRoots waits until a cluster publishes the parent's one root.
func sameRoots(parent, cluster *node) {
	parent.Helper()
	process.Eventually(parent, timeout, "both clusters publish the same root", func() error {
		a := parent.sh(showRoots)
		b := cluster.sh(showRoots)
		if a != b || strings.Count(a, "BEGIN") != 1 {
			return fmt.Errorf("the parent has\n%s\nand the cluster\n%s", a, b)
		}
		return nil
	})
}

package cluster

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/chancery-project/chancery/internal/testenv"
)

// TestCost is a benchmark. On one node, it compares this release with the last: the API requests of an idle
// installation with three servers, and the time until a pod is ready.
func TestCost(t *testing.T) {
	if os.Getenv("CHANCERY_BENCH") == "" {
		t.Skip("needs idle cores; run `make stage STAGE=bench-cluster`")
	}
	const upgrade = "helm upgrade chancery -n chancery --reset-then-reuse-values --wait " +
		"deploy/helm/chancery --set image=$IMAGE"
	images := buildImages(t)
	t.Run("idle", func(t *testing.T) {
		n := startCluster(t, images, 1)
		installRelease(n, "idle", "")
		measureIdleRequests(n, "the last release")
		n.sh(upgrade)
		measureIdleRequests(n, "this release")
	})
	t.Run("starts", func(t *testing.T) {
		n := startCluster(t, images, 1)
		n.sh(nameProxyImage)
		n.sh("kubectl create namespace demo")
		installRelease(n, "starts", " --set mesh.enabled=true,server.replicas=1")
		awaitWebhook(n)
		n.sh(writeLayouts + "/root/released")
		n.sh(upgrade)
		awaitWebhook(n)
		n.sh(writeLayouts + "/root/layouts; cp /root/released/frozen.json /root/layouts")
		measureStarts(n)
	})
}

// measureIdleRequests counts the requests of service accounts outside kube-system, which are all Chancery's.
func measureIdleRequests(n *node, release string) {
	count := func() int {
		total, err := strconv.Atoi(n.sh(`kubectl get --raw /metrics |
			awk '/^apiserver_flowcontrol_dispatched_requests_total.*flow_schema="service-accounts"/ { print $2 }'`))
		n.check(err)
		return total
	}
	time.Sleep(10 * time.Second)
	before := count()
	time.Sleep(time.Minute)
	n.Logf("%s: %d API requests in an idle minute", release, count()-before)
}

// measureStarts creates pods of each layout in turns. The kubelet looks at containers once a second, so each pod is
// created at a random point of that second.
func measureStarts(n *node) {
	const pod = `sleep 0.%03d; start=$(date +%%s%%N)
		kubectl -n demo create -f /root/layouts/%[2]s.json >/dev/null
		kubectl -n demo wait --for=condition=Ready pod/%[2]s --timeout 1m >/dev/null
		echo $((($(date +%%s%%N) - start) / 1000000))`
	layouts := [][2]string{
		{"plain", "a plain pod"}, {"injected", "an injected pod"}, {"frozen", "a pod that the last release injected"},
		{"files", "a pod with SVID files"}, {"hook", "two containers and a hook"},
		{"probe", "two containers and a probe"},
	}
	random := testenv.Rand(n)
	times := make([][]int, len(layouts))
	for range 15 {
		for i, layout := range layouts {
			ms, err := strconv.Atoi(n.sh(fmt.Sprintf(pod, random.IntN(1000), layout[0])))
			n.check(err)
			times[i] = append(times[i], ms)
		}
		n.sh("kubectl -n demo delete pod --all")
	}
	for i, all := range times {
		slices.Sort(all)
		n.Logf("%s: ready after %d ms, the median of %v", layouts[i][1], all[len(all)/2], all)
	}
}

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
// installation with three servers, and the time until a new pod has its first answer and is ready.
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
		n.sh("kubectl apply -f test/cluster/testdata/web.yaml")
		installRelease(n, "starts", " --set mesh.enabled=true,server.replicas=1")
		awaitWebhook(n)
		n.sh(writeLayouts + "/root/released")
		n.sh(upgrade)
		awaitWebhook(n)
		injectWeb(n)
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
		kubectl -n demo wait --for=condition=Ready pod/%[2]s --timeout 1m >/dev/null; ready=$(date +%%s%%N)
		answered=$(kubectl -n demo logs %[2]s -c app | sed -n 1p)
		echo $(((answered - start) / 1000000)) $(((ready - start) / 1000000))`
	layouts := []struct {
		file, name      string
		answered, ready []int
	}{
		{file: "plain", name: "a plain pod"}, {file: "injected", name: "an injected pod"},
		{file: "frozen", name: "a pod that the last release injected"}, {file: "files", name: "a pod with SVID files"},
	}
	random := testenv.Rand(n)
	for range 15 {
		for i := range layouts {
			l := &layouts[i]
			var answered, ready int
			_, err := fmt.Sscan(n.sh(fmt.Sprintf(pod, random.IntN(1000), l.file)), &answered, &ready)
			n.check(err)
			l.answered = append(l.answered, answered)
			l.ready = append(l.ready, ready)
		}
		n.sh("kubectl -n demo delete pod -l '!app'")
	}
	for _, l := range layouts {
		slices.Sort(l.answered)
		slices.Sort(l.ready)
		median := len(l.ready) / 2
		n.Logf("%s: first answer after %d ms, ready after %d ms; the medians of %v and %v",
			l.name, l.answered[median], l.ready[median], l.answered, l.ready)
	}
}

package cluster

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"
)

// TestCost is a benchmark. On one node with three servers, it measures the idle installation's API requests and the
// time until a pod is ready, first with the last release and then after an upgrade.
func TestCost(t *testing.T) {
	if os.Getenv("CHANCERY_BENCH") == "" {
		t.Skip("needs idle cores; run `make stage STAGE=bench-cluster`")
	}
	n := startCluster(t, buildImages(t), 1)
	n.sh(nameProxyImage)
	n.sh(`kubectl create namespace demo`)
	installRelease(n, lastRelease, "released", "")
	measureIdleRequests(n, "the last release")
	upgrade := "helm upgrade chancery -n chancery --reset-then-reuse-values --wait "
	n.sh(upgrade + "deploy/helm/chancery --set image=$IMAGE")
	measureIdleRequests(n, "this release")
	n.sh(upgrade + "deploy/helm/chancery --set mesh.enabled=true,server.replicas=1")
	measureStarts(n, "this release")
	n.sh("kubectl -n demo delete pod --all")
	n.sh(upgrade + "/images/released/chart --reset-values --set image=images.test/chancery:released" +
		" --set mesh.enabled=true,server.replicas=1")
	measureStarts(n, "the last release")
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

// measureStarts creates the kinds of pods in turns. Each has a readiness probe.
func measureStarts(n *node, release string) {
	const pod = `start=$(date +%%s%%N)
		kubectl -n demo create -f - >/dev/null <<<'{apiVersion: v1, kind: Pod,
		metadata: {name: %[1]s, labels: {chancery.dev/inject: %[2]s}},
		spec: {volumes: [%[3]s], containers: [{name: app, image: "images.test/app:1", args: [serve], volumeMounts: [%[4]s],
		readinessProbe: {httpGet: {port: 8080}}}]}}'
		kubectl -n demo wait --for=condition=Ready pod/%[1]s --timeout 1m >/dev/null
		echo $((($(date +%%s%%N) - start) / 1000000))`
	const volume = "{name: tls, csi: {driver: csi.chancery.dev, readOnly: true, volumeAttributes: {files: pem}}}"
	kinds := [][]any{
		{"plain", "disabled", "", ""},
		{"injected", "enabled", "", ""},
		{"files", "disabled", volume, "{name: tls, mountPath: /tls}"},
	}
	n.await("kubectl -n demo run test --image $IMAGE -l chancery.dev/inject=enabled --dry-run=server -o yaml", "envoy")
	times := make([][]int, len(kinds))
	for round := range 7 {
		for i, kind := range kinds {
			args := append([]any{fmt.Sprint(kind[0], "-", round)}, kind[1:]...)
			ms, err := strconv.Atoi(n.sh(fmt.Sprintf(pod, args...)))
			n.check(err)
			times[i] = append(times[i], ms)
		}
	}
	for i, all := range times {
		slices.Sort(all)
		n.Logf("%s: a pod (%s) is ready after %d ms, the median of %v", release, kinds[i][0], all[len(all)/2], all)
	}
	n.Logf("%s: warnings: %q", release, n.sh("kubectl -n demo get events --field-selector type=Warning -o jsonpath={..message}"))
	n.sh("kubectl -n demo delete events --all")
}

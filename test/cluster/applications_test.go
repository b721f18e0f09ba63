package cluster

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/test/process"
)

const (
	appsData = "test/cluster/testdata/apps/"
	apps     = "kubectl -n apps "
)

// appClients are the pods with and without a proxy.
var appClients = []string{"client", "plain"}

// TestApplications runs nginx and PostgreSQL with proxies, in a restricted namespace with a quota.
func TestApplications(t *testing.T) {
	if !process.Full() {
		t.Skip("takes minutes; set CHANCERY_FULL=1")
	}
	images := buildImages(t)
	addApplicationsImage(t, images)
	n := startCluster(t, images, 1)
	deployApplications(n)

	n.run("quota", testQuota)
	n.run("unknown upgrade", func(n *node) {
		for _, protocol := range []string{"TLS/1.2", "other"} {
			headers := ` --header "Connection: Upgrade" --header "Upgrade: ` + protocol + `"`
			n.await(inPod("client", fetchFrom("web")+headers), "web-")
		}
	})
	n.run("session affinity", testAffinity)
	n.run("rolling update", testRollingUpdate)
	n.run("job", testJob)
	n.run("terminating endpoint", testTerminatingEndpoint)
	n.run("vanished client", testVanishedClient)
	n.run("logged decisions", testLoggedDecisions)
	n.run("open connection after a DENY", testDenyCloses)
	n.run("HTTPS gateway", testGateway)
	n.run("egress", testEgress)
	n.run("waypoint", testWaypoint)
	n.run("reader of the published roots", testPublishedRoots)
}

// testPublishedRoots hurries a rotation. The kubelet needs up to a minute to show the new root in a mounted ConfigMap.
func testPublishedRoots(n *node) {
	const (
		verdicts = "kubectl logs reader -c app"
		issuer   = "kubectl exec reader -c app -- openssl x509 -in /files/svid/svid.pem -noout -ext authorityKeyIdentifier"
	)
	n.sh("kubectl apply -f " + appsData + "reader.yaml")
	n.await(verdicts, "OK")
	before := n.sh(issuer)
	n.sh("kubectl chancery rotate start --root --now")
	process.Eventually(n, 5*time.Minute, "the reader has an SVID under the new root", func() error {
		if n.sh(issuer) == before {
			return fmt.Errorf("it still has %s", before)
		}
		return nil
	})
	n.sh("kubectl exec reader -c app -- sh -c 'sleep 3'") // for some verdicts on that SVID
	if got := n.sh(verdicts + " | sort -u"); got != "/files/svid/svid.pem: OK" {
		n.Errorf("the reader has rejected its SVID:\n%s", got)
	}
}

func addApplicationsImage(t *testing.T, images string) {
	process.Tool(t, "nginx")
	process.Tool(t, "postgresql")
	runImageScript(t, appsData+"image.sh", images)
}

// deployApplications installs the mesh with one server, and waits until the applications answer.
func deployApplications(n *node) {
	n.step("install")
	for _, h := range n.hosts {
		n.on(h.number).sh(`default=$(awk '/proxyImage:/ {print $2}' deploy/helm/chancery/values.yaml)
			ctr -n k8s.io images tag images.test/envoy:1 "docker.io/$default"`)
	}
	n.sh("kubectl apply -f " + appsData + "namespace.yaml")
	n.sh(n.documented(injectionGuide, "Enable injection") + " --set server.replicas=1" +
		` --set-json 'mesh.config={"ztunnel": {}, "egressNamespaces": ["apps"]}'`)
	n.await(apps+"apply -f "+appsData+"apps.yaml && echo 'all applied'", "all applied")
	n.sh(apps + "wait --for=condition=Available --timeout=4m deployment --all")
	n.sh(apps + "wait --for=condition=Ready --timeout=4m pod --all")
	for _, pod := range appClients {
		n.await(inPod(pod, fetchFrom("web")), "web-")
	}
}

func inPod(pod, script string) string {
	return apps + "exec " + pod + " -c app -- sh -c '" + script + "'"
}

func fetchFrom(service string) string {
	return "timeout 60 wget -qO- http://" + service + ".apps.svc.cluster.local."
}

func testQuota(n *node) {
	limits := n.sh(apps + `get pod client -o json |
		jq -r '.spec | .initContainers + .containers | .[] | "\(.name)=\(.resources.limits.cpu)"'`)
	if !strings.Contains(limits, "chancery-proxy=200m") || strings.Contains(limits, "null") {
		n.Errorf("each container should have the LimitRange's CPU limit:\n%s", limits)
	}
}

func testAffinity(n *node) {
	servers := func(service string) string {
		return inPod("client", "for i in $(seq 20); do "+fetchFrom(service)+" || echo failed; done") +
			" | sort -u | sed 's/^web-.*/pod/' | xargs printf '<%s>'"
	}
	n.await(servers("web"), "<pod><pod>")
	if got := n.sh(servers("sticky")); got != "<pod>" {
		n.Errorf("with session affinity, the answers came from %s", got)
	}
}

// testRollingUpdate replaces all servers under load. Each client has a download from an old pod of each server, which
// it reads only after the update.
func testRollingUpdate(n *node) {
	each := func(script string) {
		for _, pod := range appClients {
			n.sh(inPod(pod, script))
		}
	}
	awaitLines := func(word string, count int) {
		for _, pod := range appClients {
			n.await(inPod(pod, "cat /tmp/load; echo =$(grep -c ^"+word+" /tmp/load)="), fmt.Sprint("=", count, "="))
		}
	}
	old := strings.Join(strings.Fields(n.sh(apps+"get pods -l app -o name")), " ")
	each("client load >/tmp/load 2>&1 &")
	defer func() {
		for _, pod := range appClients {
			n.try(inPod(pod, "touch /tmp/read /tmp/stop")) // also after a failure
		}
	}()
	awaitLines("started", 5)
	n.sh(apps + "rollout restart deployment; " + apps + "rollout status deployment/web")
	n.sh(apps + "rollout status deployment/db")
	each("touch /tmp/read")
	awaitLines("downloaded", 2)
	n.sh(apps + "wait --for=delete --timeout=4m " + old) // long before their grace periods are over
	each("touch /tmp/stop")
	awaitLines("finished", 1)
	for _, pod := range appClients {
		out := n.sh(inPod(pod, "grep -v ^started /tmp/load | head -30"))
		n.Logf("%s:\n%s", pod, out)
		for line := range strings.Lines(out) {
			if when, _, lost := strings.Cut(line, " lost: "); lost {
				at, _ := time.Parse(time.RFC3339, when)
				n.failedAt.CompareAndSwap(nil, &at)
				n.Errorf("%s: %s", pod, line)
			}
		}
	}
}

// testJob checks that the sidecars exit by themselves: the grace period is longer than the test waits.
func testJob(n *node) {
	n.sh(apps + `patch job job -p '{"spec": {"suspend": false}}'; ` +
		apps + "wait --for=condition=Complete --timeout=4m job/job")
	ended := apps + `get pod -l job-name=job -o json | jq -r '.items[0].status |
		.initContainerStatuses + .containerStatuses | .[] | .state.terminated as $t | `
	n.Log(n.sh(ended + `"\(.name) ended at \($t.finishedAt)"'`))
	if failed := n.sh(ended + `select($t.exitCode != 0)'`); failed != "" {
		n.Errorf("containers failed:\n%s", failed)
	}
}

// testTerminatingEndpoint deletes all of a Service's pods, which keep serving in their preStop hooks.
func testTerminatingEndpoint(n *node) {
	pods := strings.Fields(n.sh(apps + "get pods -l app=web -o name"))
	for _, pod := range pods {
		n.sh(inPod(pod, "touch /tmp/stay"))
	}
	defer func() {
		n.sh(apps + "scale deployment/web --replicas 1")
		for _, pod := range pods {
			n.sh(inPod(pod, "rm /tmp/stay"))
		}
		n.sh(apps + "wait --for=delete --timeout=4m " + strings.Join(pods, " "))
		n.sh(apps + "rollout status deployment/web")
	}()
	n.sh(apps + "scale deployment/web --replicas 0")
	n.await(apps+`get endpointslices -l kubernetes.io/service-name=web -o json |
		jq -c '[.items[].endpoints[].conditions.terminating] | unique'`, "[true]")
	// The requests span the time that the change takes to reach the proxy.
	for _, pod := range appClients {
		n.sh(inPod(pod, "for i in $(seq 20); do "+fetchFrom("web")+" || exit; sleep 0.25; done"))
	}
	n.sh(inPod(pods[0], fetchFrom("web"))) // a draining pod's own requests still work
}

func testLoggedDecisions(n *node) {
	n.sh(apps + "apply -f " + appsData + "decisions.yaml")
	logs := "; " + apps + "logs deployment/web -c chancery-proxy --tail 5"
	for _, policy := range []string{"would-deny", "watch"} {
		n.await(inPod("client", fetchFrom("web"))+logs, policy)
	}
	n.await(inPod("plain", fetchFrom("web")+" 2>/dev/null || true")+logs, `"event":"refused"`)
}

func testDenyCloses(n *node) {
	n.sh(inPod("client", "client session >/tmp/session 2>&1 &"))
	last := inPod("client", "tail -1 /tmp/session")
	n.await(last, "answered")
	n.sh(apps + `apply -f - <<<'{"apiVersion": "security.istio.io/v1", "kind": "AuthorizationPolicy",
		"metadata": {"name": "closed"}, "spec": {"action": "DENY", "rules": [{}]}}'`)
	n.await(last, "the session has ended")
	n.Log(n.sh(inPod("client", "grep -c answered /tmp/session")), "queries were answered, five a second")
}

package cluster

import (
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/test/process"
)

// testMeshFailures runs the applications of TestApplications and the only server on n1, and breaks what they depend on.
func testMeshFailures(n *node) {
	n.sh("kubectl cordon n2")
	awaitCordonSeen(n)
	deployApplications(n)
	n.sh(`kubectl uncordon n2
		kubectl label node n1 topology.kubernetes.io/zone=east
		kubectl label node n2 topology.kubernetes.io/zone=west
		` + apps + "apply -f " + appsData + "failures.yaml")
	createOnN2(n, "holder", `get pod plain -o json | jq '.metadata = {} | del(.status)'`)
	n.run("traffic distribution", testTrafficDistribution)
	n.run("power loss", testLockOfADeadClient)
	n.run("scale down without servers", testScaleDownWithoutServers) // must be last
}

// createOnN2 creates a pod from the JSON that some arguments of kubectl print.
func createOnN2(n *node, name, from string) {
	n.Helper()
	n.sh(apps + from + ` | jq '.apiVersion = "v1" | .kind = "Pod" | .metadata.name = "` + name +
		`" | .spec.nodeName = "n2"' | ` + apps + "create -f -")
	n.sh(apps + "wait --for=condition=Ready --timeout=4m pod/" + name)
}

func testTrafficDistribution(n *node) {
	createOnN2(n, "web-west", "get deployment web -o json | jq .spec.template")
	defer n.sh(apps + "delete pod web-west")
	servers := func(pod, service string) string {
		return inPod(pod, "for i in $(seq 12); do "+fetchFrom(service)+" || echo failed; done") +
			" | sort -u | sed 's/^web-west$/west/; s/^web-.*/east/' | sort | xargs printf '<%s>' | sed 's/.*/(&)/'"
	}
	n.await(servers("holder", "web"), "(<east><east><west>)")
	for _, service := range []string{"same-zone", "same-node"} {
		n.await(servers("holder", service), "(<west>)")
		n.await(servers("client", service), "(<east><east>)")
	}
}

// testLockOfADeadClient cuts the power of a client that holds a lock. PostgreSQL has no keepalive settings of its own.
func testLockOfADeadClient(n *node) {
	const limit = 90 * time.Second
	n.sh(inPod("holder", "client hold >/tmp/lock 2>&1 &"))
	n.await(inPod("holder", "cat /tmp/lock"), "has the lock")
	n.sh(inPod("client", "client hold >/tmp/lock 2>&1 &"))
	waiter := inPod("client", "cat /tmp/lock")
	n.await(waiter, "waits for the lock")

	cut := time.Now()
	n.on(2).powerOff()
	var out string
	process.Eventually(n, timeout, "the other client gets the lock", func() error {
		time.Sleep(time.Second) // kubectl is expensive
		var err error
		out, err = n.try(waiter + " | grep 'has the lock'")
		return err
	})
	when, _, _ := strings.Cut(out, " ")
	at, err := time.Parse(time.RFC3339, when)
	n.check(err)
	n.Logf("the lock was free after %v", at.Sub(cut).Round(time.Second))
	if at.Before(cut) || at.Sub(cut) > limit {
		n.Errorf("the lock must be held until the power cut, and be free within %v", limit)
	}
}

// testScaleDownWithoutServers removes one of two pods, of which no proxy can learn.
func testScaleDownWithoutServers(n *node) {
	n.sh(inPod("client", "client calls >/tmp/calls 2>&1 &"))
	defer n.try(inPod("client", "touch /tmp/stop")) // also after a failure
	n.await(inPod("client", "echo =$(grep -c ^started /tmp/calls)="), "=3=")
	n.sh(`kubectl -n chancery scale statefulset/chancery --replicas 0
		kubectl -n chancery wait --for=delete --timeout=3m pod/chancery-0`)

	n.step("the first call to the Kubernetes API")
	n.sh(inPod("client", "client api"))

	n.step("one of two pods goes")
	scaled := time.Now()
	n.sh(apps + "scale deployment/web --replicas 1")
	n.await(apps+`get pods -l app=web -o json | jq -r '"\(.items | length) is left"'`, "1 is left")
	time.Sleep(50 * time.Second) // a proxy tries an ejected endpoint again after at most 40 s
	n.sh(inPod("client", "touch /tmp/stop"))
	n.await(inPod("client", "cat /tmp/calls"), "finished")
	out := n.sh(inPod("client", "cat /tmp/calls"))
	n.Log(out)
	var losses []time.Time
	for line := range strings.Lines(out) {
		if when, _, lost := strings.Cut(line, " lost: "); lost {
			at, err := time.Parse(time.RFC3339, when)
			n.check(err)
			losses = append(losses, at)
		}
	}
	n.Logf("%d requests were lost", len(losses))
	if len(losses) == 0 {
		return
	}
	first := slices.MinFunc(losses, time.Time.Compare)
	last := slices.MaxFunc(losses, time.Time.Compare)
	if first.Before(scaled) || last.Sub(first) > time.Second {
		n.failedAt.CompareAndSwap(nil, &last)
		n.Errorf("%d requests were lost within %v; only the second in which the pod stops may lose any",
			len(losses), last.Sub(first))
	}
}

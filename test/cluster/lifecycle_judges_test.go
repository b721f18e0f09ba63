package cluster

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/chancery-project/chancery/test/internal/mishaps"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const (
	lifecycleData = "test/cluster/testdata/lifecycle/"
	programs      = " -f " + lifecycleData + "injected.yaml -f " + lifecycleData + "direct.yaml"

	// settling is how long after a step `status` and the published roots may still be out of date.
	settling = time.Minute
)

// judges reads the verdicts that the containers named judge print, also those of deleted pods and nodes.
type judges struct {
	pods                int            // how many run at all times
	read                map[string]int // the number of verdicts already counted, by task
	successes, failures int
}

// deployJudges starts the programs, and the outside host that they call.
func deployJudges(n *node) *judges {
	n.step("deploy the programs")
	n.sh(`for image in /images/libraries/*.tar; do ctr -n k8s.io images import "$image"; done
		echo 10.200.0.1 partner.example.org other.example.org >>/etc/hosts
		/images/judge/bin/judge serve=https://10.200.0.1:443 &>/var/log/node/partner.log &`)
	acceptDomains(n, oldDomain)
	n.await("kubectl apply -f "+lifecycleData+"policies.yaml && echo 'all applied'", "all applied")
	c := pkitest.New(n.T, "gateway", nil)
	n.sh(fmt.Sprintf("kubectl -n demo create secret generic gateway-tls --type kubernetes.io/tls "+
		"--from-literal 'tls.crt=%s' --from-literal 'tls.key=%s'",
		certificateUntil(c, "gateway", c.Cert.NotAfter), pkitest.KeyPEM(c.Key)))
	n.await("kubectl -n demo run test --image $IMAGE --dry-run=server", "violates PodSecurity") // the webhook answers
	for _, wave := range []string{"1", "2", "3"} {
		deployWave(n, wave)
	}
	return &judges{pods: len(runningJudges(n)), read: map[string]int{}}
}

// deployWave applies the objects with this label, and waits until their pods can be called.
func deployWave(n *node, wave string) {
	n.Helper()
	n.sh("kubectl apply -l wave=" + wave + programs)
	n.sh(`kubectl wait -A --for=condition=Ready --timeout=4m pod -l wave
		kubectl wait -A --for=condition=Available --timeout=4m deployment -l wave
		for ip in $(kubectl get pods -A -l wave,app -o jsonpath={..podIP}); do
			until iptables -t nat -S | grep -cF "to-destination $ip:"; do sleep 0.5; done
		done`)
}

// acceptDomains sets the IDs that the programs with a SPIFFE library accept from their peers.
func acceptDomains(n *node, domains ...string) {
	n.sh(`mkdir -p /var/lib/volumes/accepted; cd /var/lib/volumes/accepted
		printf 'spiffe://%s/ns/canary/sa/default\n' ` + strings.Join(domains, " ") + " >new; mv new ids")
}

// runningJudges returns the judges that are neither jobs nor terminating, named like the sources of log lines.
func runningJudges(n *node) []string {
	return strings.Split(n.sh(`kubectl get pods -A -l '!job-name' -o json | jq -r '.items[] |
		select(.spec.containers[0].name == "judge" and (.metadata.deletionTimestamp | not)) |
		"\(.spec.nodeName) \(.metadata.name)/judge"'`), "\n")
}

// verdicts returns all verdicts so far, by judge and task.
func verdicts(n *node) map[string][]logLine {
	byTask := map[string][]logLine{}
	for _, h := range n.hosts {
		for _, line := range containerLogs(h.name(), n.disk(h)+"/log/kept/*/judge", time.Time{}, time.Now()) {
			verdict, rest, _ := strings.Cut(line.text, " ")
			if task, _, _ := strings.Cut(rest, ": "); verdict == "ok" || verdict == "failed" {
				key := line.source + " " + task
				byTask[key] = append(byTask[key], line)
			}
		}
	}
	return byTask
}

// check follows each step.
func (j *judges) check(n *node) {
	var once sync.Once
	if err := process.Poll(settling, func() (bool, error) {
		err := errors.Join(statusIsClean(n), rootsArePublished(n))
		if err != nil {
			once.Do(func() { n.Logf("at first, %s", strings.Split(err.Error(), "\n\n")[0]) })
			time.Sleep(2 * time.Second) // kubectl is expensive
		}
		return false, err
	}); err != nil {
		n.Error(err)
	}
	j.awaitProgress(n)
	j.reportLosses(n)
	expectNoCrash(n)
}

// expectNoCrash looks for the failures that leave no verdict.
func expectNoCrash(n *node) {
	if broken := n.sh(`kubectl get pods,jobs -A -o json | jq -r '.items[] | .metadata as $m | .status |
		if any((.initContainerStatuses, .containerStatuses)[]?; .restartCount > 0) then "\($m.name) has crashed"
		elif .failed then "\($m.name) has failed"
		elif .active and now - ($m.creationTimestamp | fromdate) > 240 then "\($m.name) does not finish"
		else empty end'`); broken != "" {
		n.Error(broken)
	}
}

// statusIsClean expects no finding, except that of a full disk.
func statusIsClean(n *node) error {
	out, err := n.try("kubectl chancery status")
	if !n.diskFullSince.IsZero() {
		if err == nil || !mishaps.ReportsOnlyDisk(out, n.name()) {
			return fmt.Errorf("status should fail, and report only the full disk:\n%s", out)
		}
		return nil
	}
	if err != nil || !strings.Contains(out, healthy) {
		return fmt.Errorf("status is not clean:\n%s", out)
	}
	return nil
}

// rootsArePublished compares the CA's roots with the ConfigMaps from which new agents and kubectl chancery get them.
func rootsArePublished(n *node) error {
	stale, err := n.try(`roots=$(` + adminRoots + `)
		kubectl get namespaces,configmaps -A -o json | jq -r --arg roots "$roots" '.items |
			map(select(.kind == "Namespace").metadata.name) -
			map(select(.metadata.name == "chancery-roots" and .data["roots.pem"] == $roots + "\n").metadata.namespace) |
			join(", ")'`)
	if err == nil && stale != "" {
		return fmt.Errorf("the ConfigMap chancery-roots does not have the CA's current roots in: %s", stale)
	}
	return err
}

// awaitProgress waits until each running judge has begun and ended each of its tasks again.
func (j *judges) awaitProgress(n *node) {
	since := time.Now()
	running := runningJudges(n)
	if len(running) != j.pods {
		n.Errorf("want %d judges, got %q", j.pods, running)
	}
	process.Eventually(n, timeout, "each judge has made progress", func() error {
		time.Sleep(time.Second) // the logs are long
		heard := map[string]bool{}
		for task, lines := range verdicts(n) {
			if judge := lines[0].source; slices.Contains(running, judge) {
				heard[judge] = true
				if len(lines) < 2 || lines[len(lines)-2].at.Before(since) {
					return fmt.Errorf("%s is silent", task)
				}
			}
		}
		if len(heard) != len(running) {
			return fmt.Errorf("of %q, only %q have verdicts", running, slices.Sorted(maps.Keys(heard)))
		}
		return nil
	})
}

// reportLosses fails the step for each task that has failed since the last report.
func (j *judges) reportLosses(n *node) {
	byTask := verdicts(n)
	for _, task := range slices.Sorted(maps.Keys(byTask)) {
		fresh := byTask[task][j.read[task]:]
		j.read[task] += len(fresh)
		failed := slices.DeleteFunc(slices.Clone(fresh), func(l logLine) bool { return strings.HasPrefix(l.text, "ok") })
		j.successes += len(fresh) - len(failed)
		if len(failed) > 0 && drainedByUpgrade(n, failed[0]) {
			n.Logf("as the upgrade steps announce, %s %s", failed[0].source, failed[0].text)
			failed = failed[1:]
		}
		j.failures += len(failed)
		if len(failed) > 0 {
			first := failed[0]
			n.failedAt.CompareAndSwap(nil, &first.at)
			n.Errorf("%s %s %s (failures: %d)", first.at.UTC().Format(clock), first.source, first.text, len(failed))
		}
	}
}

// drainedByUpgrade reports whether a held connection was open during an upgrade, and was cut when Envoy's drain time
// ended. This release detects protocols in other filters than the last, so an upgrade replaces the listeners.
func drainedByUpgrade(n *node, failure logLine) bool {
	const drainTime = 10 * time.Minute
	_, rest, _ := strings.Cut(failure.text, "the connection was cut after ")
	text, _, _ := strings.Cut(rest, ":")
	age, err := time.ParseDuration(text)
	return err == nil && slices.ContainsFunc(n.upgrades, func(u [2]time.Time) bool {
		drainBegan := failure.at.Add(-drainTime)
		return age >= drainTime && drainBegan.After(u[0]) && drainBegan.Before(u[1].Add(settling))
	})
}

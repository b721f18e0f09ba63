package cluster

import (
	"strings"
	"time"

	"github.com/chancery-project/chancery/test/internal/mishaps"
)

// The steps of TestLifecycle in which something goes wrong.

const (
	// agentShim expands to the ID of the process that reads the output of the containers in the agent's pod.
	agentShim = "$(ps -o ppid= -p " + agentPID + ")"
	agentLog  = "/proc/" + agentPID + "/fd/2"

	// podInputs prints what a restarted server or agent gets from the chart.
	podInputs = `for namespace in chancery chancery-agents; do
			kubectl -n $namespace get configmaps,statefulsets,daemonsets -l app.kubernetes.io/managed-by=Helm -o json |
				jq -c '.items[] | [.kind, .metadata.name, .data, .spec]'
		done`
)

// fillDiskAndLog affects the agent of the first node, which has every kind of program. Until freeDiskAndLog, its pod
// cannot be replaced.
func fillDiskAndLog(n *node) {
	n.sh("ps -o comm= -p " + agentShim + " | grep containerd-shim")
	n.sh("kill -STOP " + agentShim + "\n" + mishaps.FillPipe(agentLog))
	n.sh(mishaps.FillDisk)
	n.diskFullSince = time.Now()
	n.await("kubectl chancery status", mishaps.DiskFinding)
}

// freeDiskAndLog frees the disk and unblocks the log after three SVID lifetimes, so that the judge containers' requests
// keep succeeding only if renewal works in the meantime.
func freeDiskAndLog(n *node) {
	rest := time.Until(n.diskFullSince.Add(3 * firstLifetime))
	n.Logf("the disk stays full for another %v", max(0, rest).Round(time.Second))
	time.Sleep(rest)
	n.await("kubectl chancery status", mishaps.DiskFinding)
	n.sh(mishaps.FreeDisk)
	n.diskFullSince = time.Time{}

	const renewals = "cat /var/log/pods/chancery-agents_*/agent/*.log | grep -c 'identity renewed' || true"
	before := n.sh(renewals)
	n.sh(mishaps.PipeIsFull(agentLog) + "kill -CONT " + agentShim)
	n.await("(($("+renewals+") > "+before+")) && echo 'the log continues'", "the log continues")
}

// mistypeValues leaves the release with a failed upgrade.
func mistypeValues(n *node) {
	const atOnce = time.Minute // enough to run a Job; Helm would wait five for a pod that crashes
	before := n.sh(podInputs)
	for _, part := range []string{`"server.yaml":`, `"agent.yaml":`, "StatefulSet", "DaemonSet"} {
		if !strings.Contains(before, part) {
			n.Fatalf("the pods' inputs lack %s:\n%s", part, before)
		}
	}
	for _, typo := range []struct{ group, key string }{
		{"server.config.profile", "defaultTtl"},
		{"agent.config", "svidLifetime"},
	} {
		started := time.Now()
		n.fails(setValues+"--timeout 2m --set "+typo.group+"."+typo.key+"=90s", typo.key)
		if took := time.Since(started); took > atOnce {
			n.Errorf("the upgrade with %s failed only after %v", typo.key, took)
		}
		if after := n.sh(podInputs); after != before {
			n.Fatalf("the upgrade with %s changed the pods' inputs from\n%s\nto\n%s", typo.key, before, after)
		}
	}
}

// restartAfterTypos restarts servers and the second node's agent before the admin corrects the values. The valid
// upgrade also deletes the failed Job.
func restartAfterTypos(n *node) {
	const agent = " pods -n chancery-agents --field-selector spec.nodeName=n2"
	mistypeValues(n)
	n.sh("kubectl delete" + agent)
	n.await("kubectl get"+agent, "2/2")
	restartServers(n)
	n.sh(setValues + "--set server.config.profile.defaultTTL=" + firstLifetime.String())
}

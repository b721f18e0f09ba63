package cluster

import (
	"time"

	"github.com/chancery-project/chancery/test/internal/alarms"
	"github.com/chancery-project/chancery/test/internal/mishaps"
	"github.com/chancery-project/chancery/test/process"
)

const statusPause = 3 * time.Second // kubectl is expensive

const (
	fullDisk    = `^` + mishaps.DiskFinding + ` .*\bn1\b`
	newPodWaits = `^pod.waiting 1 pod .* default/new `
)

// trueAlarms has the steps in which the test has broken something, with a pattern for the findings about that.
var trueAlarms = map[string]string{
	"fill a disk and stall a log":            fullDisk,
	"add an admin":                           fullDisk,
	"revoke an identity":                     fullDisk + `|^\S+ 1 workload .*demo/billing\b`, // from the restoration until its next SVID
	"mistype values and restart the servers": fullDisk,
	"deploy a pod without its proxy":         fullDisk + `|^policy.unenforced .*default/forgotten`,
	"free the disk and the log":              fullDisk,

	"starts: delete the CSIDriver":         newPodWaits,
	"starts: lose the proxy's image":       newPodWaits,
	"starts: hide the capture socket":      newPodWaits,
	"starts: delete the webhook's Service": `^injection.failing `,
	"starts: block the webhook's port":     `^injection.failing `,
	"starts: bypass the webhook":           `^proxy.not-injected 1 pod .* late/new$`,
}

// watchAlarms polls the status until the test ends. The first node always has power.
func watchAlarms(n *node) *alarms.Watch {
	status := func() (string, error) { return n.try("kubectl chancery" + alarms.Arguments) }
	return alarms.Start(n.T, statusPause, status)
}

// expectCounted checks that the polls count the judges as current workloads.
func (j *judges) expectCounted(n *node, w *alarms.Watch) {
	if err := process.Poll(settling, func() (bool, error) { return false, w.Counts(j.pods) }); err != nil {
		n.Error(err)
	}
}

package cluster

import (
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

// lifecycle is what happens to the installation, in this order.
var lifecycle = []struct {
	name string
	do   func(*node)
}{
	{"run CronJobs", runCronJobs},
	{"start a download from outside", startDownload},
	{"deploy nginx with a volume", deployNginxWithVolume},
	{"upgrade", upgradeRelease},
	{"deploy nginx with a signal", deployNginxWithSignal},
	{"deploy slow pods", deploySlowPods},
	{"add a node", growCluster},
	{"prepare for production", prepareForProduction},
	{"back up", func(n *node) { backUp(n) }},
	{"rotate the root", rotateAsInGuide},
	{"fill a disk and stall a log", fillDiskAndLog},
	{"add an admin", addAdmin},
	{"revoke an identity", revokeAsInGuide},
	{"mistype values and restart the servers", restartAfterTypos},
	{"deploy a pod without its proxy", deployUnprotectedPod},
	{"free the disk and the log", freeDiskAndLog},
	{"migrate", migrateAsInGuide},
	{"clean up after the migration", cleanUpMigration},
	{"restart the programs", restartPrograms},
	{"remove an admin", removeAdmin},
	{"issue SVIDs for 12 hours", lengthenLifetime},
	{"drain a node", drainNewestNode},
	{"switch off and delete that node", shrinkCluster},
	{"rotate the root of a busy cluster", rotateBusyRoot},
	{"add another node", growCluster},
	{"reboot a spot node, and lose it", loseSpotNode},
	{"starts: suspend the CronJobs", suspendCronJobs},
	{"starts: delete the driver's socket", deleteRegistration},
	{"starts: delete the CSIDriver", deleteCSIDriver},
	{"starts: lose the proxy's image", loseProxyImage},
	{"starts: hide the capture socket", hideCaptureSocket},
	{"starts: delete the webhook's Service", deleteInjectionService},
	{"starts: block the webhook's port", blockInjectionPort},
	{"starts: bypass the webhook", bypassWebhook},
}

// TestLifecycle takes one installation of the last release through an ordinary year, while real programs judge it. It
// uses only the commands, the manual and the screen. A lost request fails its step, and the next steps still run.
// So does a false alarm in `status`, which is polled throughout.
//
// -run can select steps, together with those whose node, admin or migration they need. With LIFECYCLE_UPGRADE=never,
// the installation stays on the release.
func TestLifecycle(t *testing.T) {
	if !process.Full() {
		t.Skip("takes many minutes; set CHANCERY_FULL=1")
	}
	for _, tool := range []string{lastRelease, "nginx", "jdk", "java-spiffe", "py-spiffe"} {
		process.Tool(t, tool)
	}
	images := buildImages(t)
	runImageScript(t, lifecycleData+"images.sh", images)
	n := startCluster(t, images, 1)
	installLastRelease(n)
	w := watchAlarms(n)
	j := deployJudges(n)
	j.check(n)
	for _, step := range lifecycle {
		unfinished := false
		n.run(step.name, func(n *node) {
			defer j.reportLosses(n)
			defer w.Report(n)
			w.Begin(step.name, trueAlarms[step.name])
			unfinished = true
			step.do(n)
			unfinished = false
			j.check(n)
			j.expectCounted(n, w)
		})
		if unfinished {
			break
		}
	}
	t.Logf("the judges reported %d successes and %d failures", j.successes, j.failures)
}

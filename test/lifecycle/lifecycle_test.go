package lifecycle

import (
	"testing"
	"time"

	"github.com/chancery-project/chancery/test/internal/alarms"
	"github.com/chancery-project/chancery/test/process"
)

// step is something that an admin does, or that happens to the installation.
type step struct {
	name    string
	do      func()
	problem string // a pattern for what `chancery status` must then report; if empty, it must be clean
	lacking string // a pattern for the findings about the workloads whose SVIDs it takes
	skip    bool
}

func TestLifecycle(t *testing.T) {
	s := newSite(t)
	long := process.Full()
	s.live([]step{
		{name: "install the release", do: s.install},
		{name: "deploy the programs", do: s.deployPrograms},
		{name: "upgrade, roll back and upgrade one server and the agents", do: s.upgrade, skip: long},
		{name: "restart Python", do: func() { s.restart("python") }},

		{name: "protect the keys and schedule backups", do: s.protectKeys},
		{name: "move to PostgreSQL and three servers", do: s.addReplicas},
		{name: "upgrade, roll back and upgrade three servers and the agents", do: s.upgrade, skip: !long},
		{name: "finish the production guide", do: s.finishProduction},
		{name: "add two admins", do: s.addAdmins},
		{name: "remove an admin", do: s.removeAdmin},

		{name: "back up", do: s.backUp},
		{name: "unplug a server", do: s.unplugServer, problem: `replica ca3, which last reported.* 2 of 3 answered`},
		{name: "plug it in again", do: func() { s.powerOnServer(s.servers[2]) }, skip: long},
		{name: "do without it for three minutes", do: s.leaveServerOff, problem: `replica.gone replica ca3`, skip: !long},
		{name: "replace that server", do: s.replaceServer, skip: !long},
		{name: "lose the state and restore it", do: s.restore, skip: !long},

		{name: "add a disk and a log collector", do: s.prepareMishaps},
		{name: "stall the log collector", do: s.stallLog},
		{name: "fill an agent's disk", do: s.fillDisk},
		{name: "add a machine", do: func() { s.addMachine("vm3") }},
		{name: "run short jobs", do: s.runJobs},
		{name: "rotate the logs", do: s.rotateLogs},
		{name: "mistype a setting", do: s.mistypeSetting, problem: typoFinding, skip: long},
		{name: "remove the typo", do: s.removeTypo, skip: long},
		{name: "edit a setting that needs a restart", do: s.enableTokens, problem: `warning.* restart.* jwt`},
		{name: "restart the servers", do: s.restartServers},
		{name: "free the disk after three lifetimes", do: s.freeDisk},
		{name: "resume the log collector", do: s.resumeLog},
		{name: "restart the agents", do: s.restartAgents},

		{name: "rotate the root at once", do: s.rotateRootAtOnce, skip: !long},
		{name: "revoke and restore an identity", do: s.revoke, skip: !long},
		{name: "remove a machine", do: s.removeMachine},
		// The long form has lost a server's log, which leaves every revocation before the rotation incomplete.
		{name: "mistype a setting", do: s.mistypeSetting, problem: typoFinding, skip: !long},
		{name: "remove the typo", do: s.removeTypo, skip: !long},
		{name: "replace a stolen key", do: s.replaceStolenKey, lacking: `is under a tainted key`, skip: !long},
		{name: "reboot a server", do: s.rebootServer, skip: !long},
		{name: "restart the database", do: s.restartDatabase, skip: !long},

		{name: "start a client that polls its files", do: func() { s.startPollingClient(shortPolls) }},
		{name: "prepare the programs for a migration", do: s.prepareMigration},
		{name: "migrate the trust domain", do: s.migrate},
		{name: "clean up after the migration", do: s.cleanUpMigration},
		{name: "rotate the root at the pace of renewals", do: s.rotateRoot, skip: !long},
		{name: "roll that rotation back", do: s.rollBack, skip: !long},

		// The long form has lost a server, for which a rotation waits as long as the current lifetime.
		{name: "rotate the root again", do: s.rotateRootAtOnce, skip: !long},
		{name: "issue SVIDs for 12 hours", do: s.lengthenLifetime, skip: long},
		{name: "rotate the root of a busy site", do: s.rotateBusyRoot, skip: long},
		{name: "stop the client that polls", do: s.stopPollingClient},
		{name: "add another machine", do: func() { s.addMachine("vm4") }},
		{name: "reboot each machine", do: s.rebootMachines, skip: !long},
		{name: "run short jobs on every machine", do: s.runJobs},
		{name: "log in as the remaining admin", do: func() { s.logIn("alice") }},
	})
}

func (s *site) live(steps []step) {
	var unfinished string
	defer func() {
		if unfinished != "" {
			process.LogSummary(s, "in the step: "+unfinished)
		}
	}()
	s.alarms = alarms.Start(s.T, pollPause, s.poller.status, "workload.stale", "agent.undelivered")
	started := time.Now()
	for _, step := range steps {
		if step.skip {
			continue
		}
		unfinished = step.name
		s.Logf("== %s, after %s", step.name, time.Since(started).Round(time.Second))
		s.alarms.Begin(step.name, step.lacking)
		step.do()
		s.judge(step)
	}
	unfinished = ""
}

package why

import (
	"strings"

	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/rotate/restarts"
)

// checkPrograms reports the failures that the agent has seen, and the rotation that waits for the workload.
func checkPrograms(r *Report, answers []*answer) {
	seen := map[string]bool{} // several replicas may list one consumer
	for _, a := range answers {
		for _, failure := range a.GetProgramFailures() {
			switch {
			case seen[failure]:
			case strings.HasPrefix(failure, syncwire.TheAgent+" "):
				r.Add("agent", Problem, "free or repair the disk, or correct the named file", "%s", failure)
			case strings.Contains(failure, syncwire.LacksSVID) && a.Workloads != nil: // checkWorkloads reports it
			case strings.Contains(failure, syncwire.LacksSVID):
				r.Add("delivery", Problem, "fix the stated cause; restart a program that hangs", "%s", failure)
			case strings.HasPrefix(failure, restarts.BlockedPrefix):
				r.Add("reload", Problem, "correct that, or restart the pod yourself", "%s", failure)
			default:
				r.Add("program", Problem, "correct the program's configuration or its reload", "%s", failure)
			}
			seen[failure] = true
		}
		for _, assurance := range a.GetAssurances() {
			r.Add("program", Note, "", "%s", assurance)
		}
		for _, reason := range a.GetHolds() {
			status := Note
			if (statusrecord.Laggard{Why: reason}).Cause() == wait.NeedsAction {
				status = Problem
			}
			if !seen[reason] {
				r.Add("rotation", status, "`chancery rotate status` shows everything that it waits for",
					"%s, waits for %s", a.GetRotation(), reason)
			}
			seen[reason] = true
		}
	}
}

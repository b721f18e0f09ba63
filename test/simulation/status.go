package simulation

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/test/simulation/world"
)

// report is the output of `status -o json`.
type report struct {
	Complete bool
	Unknown  []string
	Findings []finding

	Installation struct{ Workloads *workloadCounts } // nil if no server has answered
}

type workloadCounts struct {
	Current, Overdue, Invalid, Unknown, Unobserved int
	Complete                                       bool
}

type finding struct{ ID, Severity, Subject, Problem, Remedy string }

func (f finding) isAboutWorkloads() bool {
	return f.ID == "workload.stale" || f.ID == "agent.undelivered"
}

// admitsLapse reports whether the check of workloads has found one without a valid SVID, or says that it cannot tell.
func (r report) admitsLapse() bool {
	counts := r.Installation.Workloads
	if counts == nil || !counts.Complete || counts.Unknown > 0 {
		return !r.clean()
	}
	critical := func(f finding) bool { return f.isAboutWorkloads() && f.Severity == "critical" }
	return counts.Invalid > 0 && slices.ContainsFunc(r.Findings, critical)
}

// status returns a site's status, without the findings about the machine that runs the test.
func (s *sim) status(c *site) (r report) {
	asked := time.Now()
	if !s.query(c, &r, "status") {
		return report{Unknown: []string{"status gave no answer"}}
	}
	r.Findings = slices.DeleteFunc(r.Findings, func(f finding) bool { return slices.Contains(ofTestMachine, f.ID) })
	s.checkAlarms(c, r, asked)
	s.checkPodAlarms(c, r)
	return r
}

// finds only looks: it reports whether a site's status has the finding with an ID.
func (s *sim) finds(c *site, args []string) bool {
	return slices.ContainsFunc(s.status(c).Findings, func(f finding) bool { return f.ID == args[0] })
}

var ofTestMachine = []string{"disk.low", "place.volatile", "capacity.memory"}

func (r report) clean() bool { return r.Complete && len(r.Findings) == 0 }

// checkStatus applies the fourth check, at most once in statusLag for each violation.
func (s *sim) checkStatus() {
	var due []violation
	for v, st := range s.standing {
		if time.Since(st.unseen) > statusLag+max(v.lag(), 0) {
			due = append(due, v)
			st.unseen = time.Now().Add(-max(v.lag(), 0))
		}
	}
	if len(due) == 0 || !s.allClean() {
		return
	}
	s.sleep(deliveryLag)
	if !s.allClean() { // the cause may just have ended
		return
	}
	for _, v := range due {
		if st := s.standing[v]; st != nil && !(st.excuse.byDoctor && s.doctorObjects(v.prover.Agent)) {
			s.fail("status: clean", "for %s, %s (%s)", time.Since(st.since).Round(time.Second), v, st.excuse.name)
		}
	}
}

func (s *sim) allClean() bool {
	return !slices.ContainsFunc(s.family(), func(c *site) bool { return !s.status(c).clean() })
}

// doctorObjects reports whether `doctor` finds a critical problem on an agent's host.
func (s *sim) doctorObjects(a *world.Agent) bool {
	return s.exec(a.Host, "doctor", "-c", a.Path("agent.yaml")).code > exitIncomplete
}

package status

import (
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/admin/portforward"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
)

// Report is what status and doctor print as JSON. Its shape is stable: fields are added, never changed.
type Report struct {
	Severity health.Severity  `json:"severity"` // the worst of the findings
	Findings []health.Finding `json:"findings"`
	// Complete is true if everything was checked. Unknown lists what was not, or has not settled, and is no finding.
	Complete bool          `json:"complete"`
	Unknown  []string      `json:"unknown"`
	Checked  []string      `json:"checked,omitempty"` // the checks that doctor ran
	Advice   []string      `json:"advice,omitempty"`  // what is worth doing, although nothing is wrong
	CA       *health.State `json:"ca,omitempty"`      // absent if unknown
	Agent    any           `json:"agent,omitempty"`   // set by doctor for an agent

	Installation *Installation `json:"installation,omitempty"` // absent if no server answered
	Production   *Production   `json:"production,omitempty"`   // set by a server's own checks

	// Answers are those of the replicas, from which the report was made.
	Answers []*Answer `json:"-"`
}

// Production is what one server knows of the list in docs/install/production.md.
type Production struct {
	Kubernetes  bool      `json:"kubernetes,omitempty"` // its store; the cluster then knows of the backups
	LastBackup  time.Time `json:"lastBackup,omitzero"`  // with the current recovery key
	Scraped     bool      `json:"scraped"`              // its metrics were read recently
	AuditStdout bool      `json:"auditStdout"`
	Advice      []string  `json:"advice,omitempty"` // on choices that have a price
}

// incomplete lists the findings that mean that something was not checked.
var incomplete = []string{"unchecked", "server.down", "server.silent", "replica.unreachable", "replica.unregistered"}

// NewReport sorts the findings, the worst first.
func NewReport(findings []health.Finding) *Report {
	if findings == nil {
		findings = []health.Finding{}
	}
	health.Sort(findings)
	unchecked := slices.ContainsFunc(findings, func(f health.Finding) bool {
		return slices.Contains(incomplete, f.ID)
	})
	return &Report{Severity: health.Worst(findings), Findings: findings, Complete: !unchecked, Unknown: []string{}}
}

// AddUnknown records what was not checked. It does not change the severity.
func (r *Report) AddUnknown(what ...string) {
	r.Unknown = append(r.Unknown, what...)
	r.Complete = r.Complete && len(what) == 0
}

// Report adds the clusters, the workloads, the Secrets and the replicas' own findings to the result of Assess.
func (in *Installation) Report(answers []*Answer) *Report {
	in.AssessClusters(answers)
	in.excuseUpgrade(answers)
	in.excuseUpgradedAgents(answers)
	in.AssessWorkloads(collect.Map(answers, func(a *Answer) *WorkloadsAnswer {
		a.Workloads.Replica = a.Name()
		a.Findings = a.Workloads.WithoutCovered(a.Findings)
		return a.Workloads
	}))
	advice := in.assessSecrets(answers)
	r := NewReport(append(in.Findings, mergeFindings(answers)...))
	r.CA = answers[0].State
	r.Installation = in
	r.Answers = answers
	r.Advice = advice
	r.AddUnknown(in.Unknown...)
	return r
}

// mergeFindings lists each finding of the replicas once, by its ID, severity, subject and remedy. If there are several
// replicas, it says which of them report it, and keeps each wording of the problem.
func mergeFindings(answers []*Answer) []health.Finding {
	if len(answers) == 1 {
		return answers[0].Findings
	}
	// all and the keys of problems are findings with an empty Problem. The keys of reporters include it.
	var all []health.Finding
	problems := map[health.Finding][]string{}
	reporters := map[health.Finding][]string{}
	for _, a := range answers {
		for _, f := range a.Findings {
			f.Cause = ""
			reporters[f] = collect.AppendNew(reporters[f], a.Name())
			key := f
			key.Problem = ""
			all = collect.AppendNew(all, key)
			problems[key] = collect.AppendNew(problems[key], f.Problem)
		}
	}
	for i, f := range all {
		all[i].Problem = strings.Join(collect.Map(problems[f], func(problem string) string {
			f.Problem = problem
			return problem + " (reported by " + strings.Join(reporters[f], ", ") + ")"
		}), "; ")
	}
	return all
}

// AddInjection takes the result of portforward.ProbeInjection. Most viewers may not create pods, so a probe that cannot
// run does not make the report incomplete.
func (r *Report) AddInjection(err error) {
	if errors.Is(err, portforward.ErrInjection) {
		r.Findings = append(r.Findings, health.Found("injection.failing", health.Critical, "the API server", "%v", err))
		health.Sort(r.Findings)
		r.Severity = health.Worst(r.Findings)
	} else if err != nil {
		r.Advice = append(r.Advice, "The injection webhook was not probed, because the dry run of a pod failed: "+
			health.OneLine(err.Error()))
	}
}

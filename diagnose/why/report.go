package why

import (
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/text"
)

// Status is the result of a check.
type Status string

// The results of a check. Only Unknown and Problem affect the verdict.
const (
	OK      Status = "ok"
	Note    Status = "note"
	Unknown Status = "unknown"
	Problem Status = "problem"
)

// Verdict is the overall result.
type Verdict string

// The verdicts.
const (
	Healthy    Verdict = "healthy"    // it has an identity, and everything was checked and agrees
	Incomplete Verdict = "incomplete" // no problem was found, but something could not be checked
	Unhealthy  Verdict = "problem"
)

// Check is one finding. Its text may quote agents and proxies, but has no control characters.
type Check struct {
	Name   string `json:"name"` // stable; see docs/operate/troubleshoot.md
	Status Status `json:"status"`
	Text   string `json:"text"`
	Fix    string `json:"fix,omitempty"`
}

// Report is a diagnosis. The checks add their findings to it, and its verdict is set last.
type Report struct {
	Subject  string  `json:"subject"` // "pod NAMESPACE/NAME", "machine NAME", "identity SPIFFE-ID" and so on
	Verdict  Verdict `json:"verdict"`
	Summary  string  `json:"summary"`
	SPIFFEID string  `json:"spiffe_id,omitempty"`
	Checks   []Check `json:"checks"`
	// Settling is set if a problem may be only an update on its way, so that it is worth asking again.
	Settling bool `json:"-"`

	// agentAbsent is also worth asking again, because the agent may be moving to another replica.
	agentAbsent bool
	missing     bool // there is no such pod or machine
	crashing    bool // the pod's proxy keeps crashing
}

// Add adds a check. name is the check's stable name, and fix is the remedy, if there is one.
func (r *Report) Add(name string, status Status, fix, format string, args ...any) {
	r.Checks = append(r.Checks, Check{name, status, plain(fmt.Sprintf(format, args...)), plain(fix)})
}

// AddBehind adds a problem that may only mean that an update is still on its way. It makes Inspector.Run ask again.
func (r *Report) AddBehind(name, fix, format string, args ...any) {
	r.Settling = true
	r.Add(name, Problem, fix, format, args...)
}

// AddPod adds one check that sums up the report on a pod.
func (r *Report) AddPod(pod Report) {
	status := map[Verdict]Status{Healthy: OK, Incomplete: Unknown, Unhealthy: Problem}[pod.Verdict]
	fix := ""
	if status != OK {
		fix = "run `chancery why " + strings.TrimPrefix(pod.Subject, "pod ") + "`"
	}
	r.Add("pod", status, fix, "%s", strings.TrimSuffix(strings.Replace(pod.Summary, "Pod ", "pod ", 1), "."))
}

// first returns the first check with a status, or nil.
func (r *Report) first(status Status) *Check {
	if i := slices.IndexFunc(r.Checks, func(c Check) bool { return c.Status == status }); i >= 0 {
		return &r.Checks[i]
	}
	return nil
}

// partlyChecked follows the subject in the summary of an incomplete report on several pods or machines.
const partlyChecked = "cannot be checked completely: "

// Conclude sets the verdict and the summary by the checks alone. The summary is subject+healthy if all is well, and
// subject+incomplete+TEXT if the check with that text has an unknown result.
func (r *Report) Conclude(subject, healthy, incomplete string) {
	if problem := r.first(Problem); problem != nil {
		r.judge(Unhealthy, subject, "has a problem: "+problem.Text)
	} else if unknown := r.first(Unknown); unknown != nil {
		r.judge(Incomplete, subject, incomplete+unknown.Text)
	} else {
		r.judge(Healthy, subject, healthy)
	}
}

// judge sets the verdict, and the sentence that sums it up.
func (r *Report) judge(v Verdict, subject, predicate string) {
	r.Verdict = v
	r.Summary = plain(subject + " " + strings.TrimSuffix(predicate, ".") + ".")
}

// plain keeps text from agents and proxies on one line, and from controlling a terminal.
func plain(s string) string { return text.ReplaceUnprintable(s, ' ') }

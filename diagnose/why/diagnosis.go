package why

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
)

type (
	answer      = adminv1.InspectWorkloadResponse
	certificate = adminv1.InspectedCertificate
)

// Facts are the input of a diagnosis.
type Facts struct {
	Request *adminv1.InspectWorkloadRequest
	Answers []*adminv1.InspectWorkloadResponse // one for each replica that answered
	Unasked []string                           // live replicas without an answer
	Errors  []string                           // why servers could not be asked
}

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

// Report is a diagnosis.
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
}

// diagnosis is the state of one call of Diagnose. Its check methods add their findings to report. A holder is an agent
// or a direct client that has a certificate for the subject.
type diagnosis struct {
	Facts
	report Report
	now    time.Time      // the latest of the servers' clocks
	issued []*certificate // the certificates that the replicas issued for the subject, the newest first

	revoked   bool // the subject's identity is revoked
	usable    bool // some holder has a certificate that has not expired and is not revoked
	unsure    bool // a holder that could not be asked may have such a certificate
	connected int  // how many proxies and workloads were compared with their agent
}

// Diagnose judges the facts.
func Diagnose(f Facts) Report {
	d := &diagnosis{Facts: f}
	d.report.Subject = "pod " + f.Request.GetNamespace() + "/" + f.Request.GetPod()
	if m := f.Request.GetMachine(); m != "" {
		d.report.Subject = "machine " + m
	}
	for _, a := range f.Answers {
		d.now = clock.Later(d.now, a.GetTime().AsTime())
		d.issued = append(d.issued, a.GetIssued()...)
	}
	slices.SortStableFunc(d.issued, func(a, b *certificate) int { // the newest first
		return b.GetIssued().AsTime().Compare(a.GetIssued().AsTime())
	})
	if len(f.Answers) > 0 && d.checkSubject() {
		d.checkIdentity()
		d.checkPodIDs()
		d.checkVolumes()
		d.checkServers()
		d.checkHolders()
		d.checkWorkloads()
		d.checkPrograms()
		d.checkEnforcement()
		d.checkRefusals()
	}
	d.checkReplicas()
	d.conclude()
	return d.report
}

// add adds a check to the report. name is the check's stable name, and fix is the remedy, if there is one.
func (d *diagnosis) add(name string, status Status, fix, format string, args ...any) {
	d.report.Checks = append(d.report.Checks, Check{name, status, plain(fmt.Sprintf(format, args...)), plain(fix)})
}

// behind adds a problem that may only mean that an update is still on its way. It makes Run ask again.
func (d *diagnosis) behind(name, fix, format string, args ...any) {
	d.report.Settling = true
	d.add(name, Problem, fix, format, args...)
}

// plain keeps text from agents and proxies on one line, and from controlling a terminal.
func plain(s string) string { return text.ReplaceUnprintable(s, ' ') }

// fixRevoked is the remedy for a revoked identity.
func fixRevoked(id string) string {
	return "if that is no longer intended, run `chancery restore " + id + "`, as an admin if an admin has revoked it"
}

// first returns the first check with a status, or nil.
func (d *diagnosis) first(status Status) *Check {
	if i := slices.IndexFunc(d.report.Checks, func(c Check) bool { return c.Status == status }); i >= 0 {
		return &d.report.Checks[i]
	}
	return nil
}

// conclude sets the verdict and the summary for one pod or machine. The summary quotes the first problem, or else the
// first check whose result is unknown.
func (d *diagnosis) conclude() {
	r := &d.report
	problem := d.first(Problem)
	unknown := d.first(Unknown)
	if problem != nil && problem.Name == "agent" && !d.usable { // a refusal says why there is no agent
		refusal := func(c Check) bool { return c.Name == "refusals" && c.Status == Problem }
		if i := slices.IndexFunc(r.Checks, refusal); i >= 0 {
			problem = &r.Checks[i]
		}
	}
	has := "has the identity " + r.SPIFFEID
	usable := d.usable && !d.revoked
	switch subject := strings.ToUpper(r.Subject[:1]) + r.Subject[1:]; {
	case problem != nil && usable:
		r.judge(Unhealthy, subject, has+", but there is a problem: "+problem.Text)
	case problem != nil && d.unsure && !d.revoked:
		r.judge(Unhealthy, subject, "has a problem: "+problem.Text)
	case problem != nil:
		r.judge(Unhealthy, subject, "has no usable identity: "+problem.Text)
	case unknown != nil && usable:
		r.judge(Incomplete, subject, has+", but not everything could be checked: "+unknown.Text)
	case unknown != nil:
		r.judge(Incomplete, subject, "cannot be checked: "+unknown.Text)
	case !usable:
		r.judge(Incomplete, subject, "cannot be checked: no holder reported a certificate")
	case d.connected == 0:
		r.judge(Healthy, subject, has+". Server and agent agree; no proxy or workload is using it now")
	default:
		r.judge(Healthy, subject, has+". Server, agent and proxy agree")
	}
}

// partlyChecked follows the subject in the summary of an incomplete report on several holders.
const partlyChecked = "cannot be checked completely: "

// concludeWith sets the verdict and the summary for a call or for several holders. The summary is subject+healthy if
// all is well, and subject+incomplete+TEXT if the check with that text has an unknown result.
func (d *diagnosis) concludeWith(subject, healthy, incomplete string) {
	if problem := d.first(Problem); problem != nil {
		d.report.judge(Unhealthy, subject, "has a problem: "+problem.Text)
	} else if unknown := d.first(Unknown); unknown != nil {
		d.report.judge(Incomplete, subject, incomplete+unknown.Text)
	} else {
		d.report.judge(Healthy, subject, healthy)
	}
}

// judge sets the verdict, and the sentence that sums it up.
func (r *Report) judge(v Verdict, subject, predicate string) {
	r.Verdict = v
	r.Summary = plain(subject + " " + strings.TrimSuffix(predicate, ".") + ".")
}

// checkReplicas reports the replicas that could not be asked.
func (d *diagnosis) checkReplicas() {
	const fix = "start that replica, let the servers reach each other, or name all of them in --admin"
	errors := strings.Join(d.Errors, "; ")
	switch {
	case len(d.Unasked) > 0 && errors != "":
		d.add("replicas", Unknown, fix, "replica %s could not be asked: %s", strings.Join(d.Unasked, ", "), errors)
	case len(d.Unasked) > 0:
		d.add("replicas", Unknown, fix, "replica %s was not asked", strings.Join(d.Unasked, ", "))
	case len(d.Answers) == 0:
		d.add("replicas", Unknown, fix, "no replica answered. %s", errors)
	case errors != "":
		d.add("replicas", Unknown, fix, "not every server could be asked: %s", errors)
	}
}

// partial reports whether a replica that did not answer may know more.
func (d *diagnosis) partial() bool { return len(d.Unasked)+len(d.Errors) > 0 }

// on returns " on replica NAME" for a message, or "" if there is only one replica.
func (d *diagnosis) on(a *answer) string {
	if len(d.Answers) == 1 && !d.partial() {
		return ""
	}
	return " on replica " + a.GetReplica()
}

// describe names a certificate by its serial, its issuer and its expiry.
func (d *diagnosis) describe(c *certificate) string {
	issuer := ""
	verb := "expires"
	if id := c.GetIssuer(); len(id) > 0 {
		issuer = fmt.Sprintf("issuer %x, ", id[:min(len(id), 4)])
	}
	if d.expired(c) {
		verb = "expired"
	}
	return fmt.Sprintf("%x (%s%s %s)", c.GetSerial(), issuer, verb, text.Time(c.GetNotAfter().AsTime()))
}

func (d *diagnosis) expired(c *certificate) bool { return !d.now.Before(c.GetNotAfter().AsTime()) }

package why

import (
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/adminv1"
)

// Extension adds the checks of a layer above the CA to the diagnosis of a pod or a machine.
type Extension interface {
	// CheckAgent checks one of the subject's agents. It is called only for an agent that has sent a report.
	CheckAgent(r *Report, agent *adminv1.InspectedAgent)
	// CheckSubject checks a pod or machine that exists. answers has one entry for each replica that answered.
	CheckSubject(r *Report, answers []*adminv1.InspectWorkloadResponse)
}

// Diagnose judges the facts about a pod or a machine.
func Diagnose(f Facts, extensions []Extension) Report {
	in := newInspection(f)
	r := &Report{Subject: "pod " + f.Request.GetNamespace() + "/" + f.Request.GetPod()}
	if m := f.Request.GetMachine(); m != "" {
		r.Subject = "machine " + m
	}
	var state identityState
	if len(f.Answers) > 0 {
		state = runChecks(r, in, extensions)
	}
	checkReplicas(r, in)
	state.conclude(r)
	return *r
}

// runChecks makes the checks that need at least one answer, in the order of the report.
func runChecks(r *Report, in *inspection, extensions []Extension) identityState {
	subject := subjectCheck{report: r, in: in}
	if !subject.checkExists() {
		return identityState{unsure: subject.unsure}
	}
	subject.checkIdentity()
	subject.checkPodIDs()
	subject.checkVolumes()
	subject.checkNames()
	checkServers(r, in)
	workloads := surveyWorkloads(in)
	checkCrash(r, workloads)
	svids := &svidCheck{report: r, in: in}
	holders := holderCheck{report: r, in: in, svids: svids, extensions: extensions, revoked: subject.revoked}
	holders.run()
	checkWorkloads(r, workloads)
	checkPrograms(r, in.Answers)
	for _, x := range extensions {
		x.CheckSubject(r, in.Answers)
	}
	checkRefusals(r, in, svids.usable)
	return identityState{
		revoked: subject.revoked, usable: svids.usable, unsure: holders.unsure, connected: holders.connected,
	}
}

// identityState is what the checks have found out about the subject's identity. A holder is an agent or a direct client
// that has a certificate for the subject.
type identityState struct {
	revoked   bool
	usable    bool // some holder has a certificate that has not expired and is not revoked
	unsure    bool // a holder that could not be asked may have such a certificate
	connected int  // how many proxies and workloads were compared with their agent
}

// conclude sets the verdict and the summary for one pod or machine. The summary quotes the first problem, or else the
// first check whose result is unknown.
func (s identityState) conclude(r *Report) {
	problem := r.first(Problem)
	unknown := r.first(Unknown)
	if problem != nil && problem.Name == "agent" && !s.usable { // a refusal says why there is no agent
		refusal := func(c Check) bool { return c.Name == "refusals" && c.Status == Problem }
		if i := slices.IndexFunc(r.Checks, refusal); i >= 0 {
			problem = &r.Checks[i]
		}
	}
	has := "has the identity " + r.SPIFFEID
	usable := s.usable && !s.revoked
	switch subject := strings.ToUpper(r.Subject[:1]) + r.Subject[1:]; {
	case problem != nil && usable:
		r.judge(Unhealthy, subject, has+", but there is a problem: "+problem.Text)
	case problem != nil && s.unsure && !s.revoked:
		r.judge(Unhealthy, subject, "has a problem: "+problem.Text)
	case problem != nil:
		r.judge(Unhealthy, subject, "has no usable identity: "+problem.Text)
	case unknown != nil && usable:
		r.judge(Incomplete, subject, has+", but not everything could be checked: "+unknown.Text)
	case unknown != nil:
		r.judge(Incomplete, subject, "cannot be checked: "+unknown.Text)
	case !usable:
		r.judge(Incomplete, subject, "cannot be checked: no holder reported a certificate")
	case s.connected == 0:
		r.judge(Healthy, subject, has+". Server and agent agree; no proxy or workload is using it now")
	default:
		r.judge(Healthy, subject, has+". Server, agent and proxy agree")
	}
}

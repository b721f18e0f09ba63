package why

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/health"
)

// deliveryFixes has the remedies for findings of status.CheckWorkloads, by their IDs.
var deliveryFixes = map[string]string{
	"pod.waiting":        "fix any problem above, and read the kubelet's errors with `kubectl describe pod`",
	"proxy.not-injected": "check that the webhook chancery-inject exists, and replace the pod",
}

// FixCrash is the remedy for a proxy that keeps crashing.
const FixCrash = "unless the reason shows the remedy, read `kubectl logs --previous POD -c CONTAINER`"

// surveyWorkloads applies the check of `chancery status` to the subject's workloads alone.
func surveyWorkloads(in *inspection) *status.WorkloadsResult {
	var answers []*status.WorkloadsAnswer
	for _, a := range in.Answers {
		one := &status.WorkloadsAnswer{Replica: a.GetReplica(), Err: errors.New("it does not report them")}
		if survey := new(adminv1.WorkloadSurvey); a.Workloads != nil && proto.Unmarshal(a.Workloads, survey) == nil {
			one.Survey = survey
		}
		answers = append(answers, one)
	}
	return status.CheckWorkloads(answers, !in.partial())
}

func isCrash(f health.Finding) bool { return f.ID == "proxy.crashing" }

// checkCrash reports a proxy that keeps crashing. It precedes the checks of the holders, whose problems it may cause.
func checkCrash(report *Report, r *status.WorkloadsResult) {
	if i := slices.IndexFunc(r.Findings, isCrash); i >= 0 {
		report.crashing = true
		report.Add("proxy", Problem, FixCrash, "it %s", r.Findings[i].Problem)
	}
}

// checkWorkloads reports the other findings about the subject's workloads.
func checkWorkloads(report *Report, r *status.WorkloadsResult) {
	for _, f := range r.Findings {
		if isCrash(f) {
			continue
		}
		fix := cmp.Or(deliveryFixes[f.ID], "fix the stated cause, or restart what is named")
		report.AddBehind("delivery", fix, "%s %s", f.Subject, f.Problem)
	}
	switch {
	case r.Workloads.Unknown > 0:
		report.Add("delivery", Unknown, "run `chancery status`", "%s", r.Unknown[len(r.Unknown)-1])
	case r.Current+r.Unobserved > 0 && len(r.Findings) == 0:
		report.Add("delivery", Note, "", "%s", strings.TrimSuffix(r.String(), "."))
	}
}

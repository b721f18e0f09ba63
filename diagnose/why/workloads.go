package why

import (
	"cmp"
	"errors"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/adminv1"
)

// deliveryFixes has the remedies for findings of status.CheckWorkloads, by their IDs.
var deliveryFixes = map[string]string{
	"pod.waiting":        "fix any problem above, and read the kubelet's errors with `kubectl describe pod`",
	"proxy.not-injected": "check that the webhook chancery-inject exists, and replace the pod",
}

// checkWorkloads applies the check of `chancery status` to the subject's workloads alone.
func checkWorkloads(report *Report, in *inspection) {
	var answers []*status.WorkloadsAnswer
	for _, a := range in.Answers {
		one := &status.WorkloadsAnswer{Replica: a.GetReplica(), Err: errors.New("it does not report them")}
		if survey := new(adminv1.WorkloadSurvey); a.Workloads != nil && proto.Unmarshal(a.Workloads, survey) == nil {
			one.Survey = survey
		}
		answers = append(answers, one)
	}
	r := status.CheckWorkloads(answers, !in.partial())
	for _, f := range r.Findings {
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

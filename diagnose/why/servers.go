package why

import (
	"strings"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// checkServers checks that some replica can issue. One is enough, because callers fail over to it.
func checkServers(r *Report, in *inspection) {
	ready := collect.Count(in.Answers, func(a *adminv1.InspectWorkloadResponse) bool { return a.GetNotReady() == "" })
	status := Note
	switch {
	case ready > 0 && len(in.Answers) > 1:
		r.Add("server", OK, "", "%d of %s can issue certificates", ready, text.Count(len(in.Answers), "replica"))
	case ready > 0:
		r.Add("server", OK, "", "it can issue certificates")
	case in.partial():
		status = Unknown
	default:
		status = Problem
	}
	for _, a := range in.Answers {
		if why := a.GetNotReady(); why != "" {
			r.Add("server", status, "run `chancery status`", "the server%s cannot issue: %s", in.on(a), why)
		}
	}
}

// checkReplicas reports the replicas that could not be asked.
func checkReplicas(r *Report, in *inspection) {
	const fix = "start that replica, let the servers reach each other, or name all of them in --admin"
	errors := strings.Join(in.Errors, "; ")
	switch {
	case len(in.Unasked) > 0 && errors != "":
		r.Add("replicas", Unknown, fix, "replica %s could not be asked: %s", strings.Join(in.Unasked, ", "), errors)
	case len(in.Unasked) > 0:
		r.Add("replicas", Unknown, fix, "replica %s was not asked", strings.Join(in.Unasked, ", "))
	case len(in.Answers) == 0:
		r.Add("replicas", Unknown, fix, "no replica answered. %s", errors)
	case errors != "":
		r.Add("replicas", Unknown, fix, "not every server could be asked: %s", errors)
	}
}

package health

import (
	"slices"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// This file takes the findings of a server's components into its State.

// The IDs of the unknown results that have a field of their own.
const (
	retrying     = "retrying"
	NamingUnread = "naming.unread"
)

const maxRetryText = 500

// Retrying returns an unknown result for each of the first few failures, which may still pass by themselves.
func Retrying(failures ...string) (all []Finding) {
	for _, why := range failures[:min(len(failures), maxCases)] {
		all = append(all, Finding{ID: retrying, Severity: Unknown, Cause: text.Shorten(why, maxRetryText)})
	}
	return all
}

// RetryingExcept is Retrying for the failures that are not among those of a finding.
func RetryingExcept(failures, reported []string) []Finding {
	return Retrying(collect.Filter(failures, func(why string) bool { return !slices.Contains(reported, why) })...)
}

// Add records findings of components. Some are fields of the state, from which Judge derives their severity. It
// returns s.
func (s *State) Add(all ...Finding) *State {
	for _, f := range all {
		switch f.ID {
		case retrying:
			s.Retrying = append(s.Retrying, f.Cause)
		case NamingUnread:
			s.Kubernetes.Unread = true
		case "signing.failing":
			s.Kubernetes.Signing = f.Cause
		case "publishing.failing":
			s.Kubernetes.Publishing = f.Cause
		case "naming.failing":
			s.Kubernetes.Naming = f.Cause
		case "mesh.failing":
			s.Kubernetes.Mesh = f.Cause
		default:
			s.Reported = append(s.Reported, f)
		}
	}
	return s
}

// withReported adds the components' findings. One that was also derived from the state only contributes its remedy,
// unless it is worse.
func (s *State) withReported(all []Finding) []Finding {
	derived := len(all)
	for _, r := range s.Reported {
		i := slices.IndexFunc(all[:derived], func(f Finding) bool { return f.ID == r.ID && f.Subject == r.Subject })
		switch {
		case i < 0 || r.Severity == Unknown || all[i].Severity == Unknown:
			all = append(all, r)
		case r.Severity.rank() > all[i].Severity.rank():
			all[i] = r
		default:
			all[i].Remedy = r.Remedy
		}
	}
	return all
}

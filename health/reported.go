package health

import (
	"slices"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// This file takes the findings of a server's components into its State.

// The IDs of unknown results that Add stores in a field of the State. They are not in the catalogue.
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

// RetryingExcept returns the results of Retrying for those failures that are not in reported, which a finding already
// lists.
func RetryingExcept(failures, reported []string) []Finding {
	return Retrying(collect.Filter(failures, func(why string) bool { return !slices.Contains(reported, why) })...)
}

// Add records the findings of the server's components, and returns s. It stores some kinds in fields of the state
// instead of in Reported, because Judge derives their severity.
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

// withReported adds the components' findings to all, which were derived from the state. If both have a finding with the
// same ID and subject, the worse one is kept, with the component's remedy. Unknown results are never merged.
func withReported(all, reported []Finding) []Finding {
	derived := len(all)
	for _, r := range reported {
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

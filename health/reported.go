package health

import (
	"slices"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/text"
)

// This file takes the findings of a server's components into its State, and into its response to GetStatus.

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

// Add records findings of components. Some are fields of the state, from which Judge derives their severity.
func (s *State) Add(all ...Finding) {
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
			fallthrough
		default:
			s.Reported = append(s.Reported, f)
		}
	}
}

// StatusOf returns a response that has only the findings.
func StatusOf(all []Finding) *chanceryv1.GetStatusResponse {
	var s State
	s.Add(all...)
	k := s.Kubernetes
	r := &chanceryv1.GetStatusResponse{
		Retrying: s.Retrying, SigningError: k.Signing, PublishingError: k.Publishing, NamingError: k.Naming,
		NamingUnread: k.Unread, MeshError: k.Mesh,
	}
	for _, f := range s.Reported {
		p := &chanceryv1.GetStatusResponse_Problem{
			Id: f.ID, Subject: f.Subject, Text: f.Problem, Critical: f.Severity == Critical,
			Unknown: f.Severity == Unknown,
		}
		if f.Remedy != entry(f.ID).Remedy {
			p.Remedy = f.Remedy
		}
		if p.Unknown {
			r.Unknown = append(r.Unknown, p)
		} else {
			r.Problems = append(r.Problems, p)
		}
	}
	return r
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

package distribute

import (
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/advice"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
)

// ReplaceRoot returns the remedy for an issuer whose CA no longer puts certificates on its CRL.
func ReplaceRoot(s *document.DomainState) string {
	return "To withdraw its certificates sooner, run `" + advice.CA{State: s}.ReplaceRoot().Command + "`"
}

// MissedRevocation reports whether the cluster x has not confirmed some revocation that is still in effect. The
// revocation of a node does not apply in other clusters, and is ignored.
func MissedRevocation(s *document.DomainState, x *document.DownstreamServer, now time.Time) bool {
	revision := x.Applied()
	if x.Refused != "" { // that report has confirmed nothing
		revision = 0
	}
	return slices.ContainsFunc(s.Revocations, func(r document.Revocation) bool {
		inEffect := r.Until == nil || now.Before(*r.Until)
		return r.Node == "" && r.Version > revision && inEffect
	})
}

// forgottenProblems returns a finding for each forgotten cluster that has missed a revocation, and whose
// certificates are still valid.
func forgottenProblems(s *document.DomainState, now time.Time) (out []health.Finding) {
	ca := advice.CA{State: s}
	for i := range s.Downstream {
		x := &s.Downstream[i]
		if until := AcceptedUntil(s, x); !x.Counts(now) && now.Before(until) && MissedRevocation(s, x, now) {
			f := health.Found("downstream.forgotten", health.Warning, "cluster "+s.Downstream.Name(x),
				"was forgotten and has not applied every revocation, but its issuer is valid until %s",
				text.Time(until))
			f.Remedy = fmt.Sprintf("Replace the root. %s If the cluster still runs, letting it return is enough. %s",
				ca.ReplaceRoot(), ca.Readmit(x))
			out = append(out, f)
		}
	}
	return out
}

// AcceptedUntil returns when the last issuer of a cluster expires, of those under a root that is still trusted.
func AcceptedUntil(s *document.DomainState, x *document.DownstreamServer) (until time.Time) {
	for _, c := range x.CRLs {
		if s.Authorities.Get(document.KindRoot, c.Root) != nil {
			until = clock.Later(until, c.Until)
		}
	}
	// It may have got an issuer without sending its CRL, under any root that existed by then.
	mayHaveSigned := func(a document.Authority) bool {
		return a.Kind == document.KindRoot && !a.Created.After(x.Forgotten)
	}
	if slices.ContainsFunc(s.Authorities, mayHaveSigned) {
		until = clock.Later(until, x.Until)
	}
	return until
}

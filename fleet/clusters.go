package fleet

import (
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/rpc"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

// Clusters describes the downstream servers, from their records and from their streams to this replica. A server that
// follows the parent has a record in the authority document. One that only gets issuers has no record, and is known by
// its entries in DownstreamIssuers.
type Clusters struct {
	domain    trust.Domain
	authority *authority.Manager
	peers     *peerTable
}

// List describes the downstream servers, sorted by name. It does not block.
func (s *Clusters) List() []*adminv1.DownstreamCluster {
	doc := s.authority.Document()
	now := time.Now()
	state := doc.Of(s.domain)
	var all []*adminv1.DownstreamCluster
	for i := range state.Downstream {
		all = append(all, s.describe(doc, &state.Downstream[i]))
	}
	// Add the servers that have a valid issuer under a current root, even if they do not follow.
	for _, b := range state.DownstreamIssuers {
		if !now.Before(b.Until) || state.Authorities.Get(document.KindRoot, b.Root) == nil {
			continue
		}
		i := slices.IndexFunc(all, func(c *adminv1.DownstreamCluster) bool { return c.GetName() == b.To })
		if i < 0 {
			i = len(all)
			all = append(all, &adminv1.DownstreamCluster{Name: b.To, Identity: b.To})
		}
		all[i].CountsUntil = rpc.Timestamp(clock.Later(b.Until, all[i].GetCountsUntil().AsTime()))
	}
	slices.SortFunc(all, func(a, b *adminv1.DownstreamCluster) int {
		return strings.Compare(a.GetName(), b.GetName())
	})
	return all
}

// describe returns what `downstream list` shows for a server that follows.
func (s *Clusters) describe(doc *document.Document, x *document.DownstreamServer) *adminv1.DownstreamCluster {
	state := doc.Of(s.domain)
	last, connected := s.peers.contact(x)
	lag := lagOf(state, x, time.Now())
	out := &adminv1.DownstreamCluster{
		Name: state.Downstream.Name(x), Follows: true, Connected: connected, LastContact: rpc.Timestamp(last),
		CountsUntil: rpc.Timestamp(x.Until), Forgotten: rpc.Timestamp(x.Forgotten), RefusedCrl: x.Refused,
		Current: x.Report != nil && x.Applied() >= state.Revision() && !hasOtherRoots(state, x.Report),
		Lag:     lag.Problem, LagCritical: lag.Critical, Unjoined: x.Join != nil && !x.Join.Joined(),
		SharesJwtKeys: state.Hierarchy().SharesJWTKeys(x), IssuerLifetime: issuerLifetime(x),
	}
	namespace, account, _ := strings.Cut(x.Account, "/")
	if id, err := trust.WorkloadID(doc.CurrentDomain(s.domain), namespace, account); err == nil {
		out.Identity = id.String()
	} else if x.Join != nil {
		out.Identity = joinedID(doc, s.domain, x.Cluster).String()
	}
	r := x.Report
	if r == nil {
		return out
	}
	out.Version = r.Version
	out.TrustDomain = r.Domain
	out.IssuerExpiry = rpc.Timestamp(r.IssuerExpiry)
	out.Roots = r.Roots
	out.SigningRoot = r.Signing
	out.AllFindings = uint32(r.AllFindings)
	if p := r.Progress; p != nil {
		out.Phase = string(p.Phase)
		out.Waiting = p.Waiting
	}
	for _, f := range r.Findings {
		out.Findings = append(out.Findings,
			&adminv1.DownstreamFinding{Id: f.ID, Critical: f.Critical, Subject: f.Subject, Problem: f.Problem})
	}
	return out
}

// hasOtherRoots reports whether a server's report shows that it signs under another root than the parent, or trusts a
// root that the parent does not. During a root rotation such differences are normal, and the gates judge them. Only
// signing under a root that the parent does not list counts then.
func hasOtherRoots(s *document.DomainState, r *document.Report) bool {
	signing := s.Authorities.Get(document.KindRoot, r.Signing)
	if s.Rotation != nil && s.Rotation.Kind == document.KindRoot {
		return signing == nil
	}
	return signing == nil || signing.State != document.StateActive ||
		slices.ContainsFunc(r.Roots, func(id string) bool { return s.Authorities.Get(document.KindRoot, id) == nil })
}

// lagAfter is how long a downstream server has to follow a change, before that is a finding.
const lagAfter = time.Minute

// lagOf describes the most serious change that a server should have followed by now, but has not. It returns the zero
// Lag if there is none.
func lagOf(s *document.DomainState, x *document.DownstreamServer, now time.Time) status.Lag {
	if x.Report == nil {
		return status.Lag{}
	}
	r := s.Rotation
	overdue := func(since time.Time) bool { return now.Sub(since) > lagAfter }
	for _, id := range x.Report.Roots {
		removedAsStolen := s.Authorities.Get(document.KindRoot, id) == nil &&
			s.Taints().Ever()[string(document.KindRoot)+id] != nil
		if removedAsStolen && (r == nil || overdue(r.Since)) {
			return status.Lag{
				Problem: "still trusted the compromised root " + id + " when it last reported", Critical: true,
			}
		}
	}
	// With such a root, its calls to this CA's workloads fail.
	if id := x.Report.Signing; id != "" && s.Authorities.Get(document.KindRoot, id) == nil {
		return status.Lag{Problem: "signed under root " + id + ", which this CA does not list, when it last reported"}
	}
	for i := range s.Revocations {
		if v := &s.Revocations[i]; v.Version > x.Applied() && overdue(v.Time) {
			return status.Lag{Problem: "has not confirmed the revocation of " + text.Time(v.Time)}
		}
	}
	justRotated := len(s.Past) > 0 && !overdue(s.Past[0].Ended)
	switch {
	// The phase issue is exempt. There, changing the share of the new trust domain raises r.Version but keeps r.Since,
	// so the server would at once seem overdue.
	case r != nil && r.Version > x.Applied() && overdue(r.Since) && r.Phase != document.PhaseIssue:
		return status.Lag{Problem: "has not confirmed phase " + string(r.Phase) + ", begun at " + text.Time(r.Since)}
	case x.Report.Signing != "" && hasOtherRoots(s, x.Report) && !justRotated:
		return status.Lag{Problem: "has other roots than this CA"}
	}
	return status.Lag{}
}

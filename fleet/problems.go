package fleet

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/ca/advice"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/trust"
)

// Monitor reports on the downstream servers, in findings, metrics and the advice for a rotation. It implements
// prometheus.Collector, and is safe for concurrent use.
type Monitor struct {
	domain    trust.Domain
	authority *authority.Manager
	clusters  *Clusters
	peers     *peerTable
	machines  *MachineIDs // of this CA
	advice    advice.Setup

	compared comparison // of the clusters' machine IDs
}

// Problems returns the findings about the downstream servers.
func (s *Monitor) Problems() []health.Finding {
	now := time.Now()
	clusters := status.MergeClusters([][]*adminv1.DownstreamCluster{s.clusters.List()}, false, now)
	return slices.Concat(status.JudgeClusters(clusters, now), s.copyProblems(now), s.signerProblems(now),
		s.machineProblems(now))
}

// copyProblems returns a finding for each cluster of which this replica sees two CAs. Forgetting the cluster
// closes their streams, but both can still issue, so the finding stays.
func (s *Monitor) copyProblems(now time.Time) (out []health.Finding) {
	state := s.authority.Document().Of(s.domain)
	for i := range state.Downstream {
		x := &state.Downstream[i]
		problem := "has two CAs with the same keys"
		if !x.Forgotten.IsZero() && x.Refused == twinsText && now.Before(distribute.AcceptedUntil(state, x)) {
			problem = "had two CAs with the same keys when it was forgotten, and their issuer is still valid"
		} else if !s.peers.seesCopy(x, now) {
			continue
		}
		f := health.Found("downstream.duplicate", health.Warning, "cluster "+state.Downstream.Name(x), "%s", problem)
		f.Remedy = advice.StopCopy + " " + advice.CA{Setup: s.advice, State: state}.ShutOut(x).String()
		out = append(out, f)
	}
	return out
}

// signerProblems reports a parent under an external root that cannot sign its clusters' issuers, now or with its next
// intermediate. It skips a compromised intermediate, which the rotation reports.
func (s *Monitor) signerProblems(now time.Time) []health.Finding {
	doc := s.authority.Document()
	td := s.domain
	state := doc.Of(td)
	root, err := doc.Active(td, document.KindRoot)
	if err != nil || root.HasKey() {
		return nil
	}
	anyLive := slices.ContainsFunc(state.Downstream, func(x document.DownstreamServer) bool { return x.Counts(now) })
	active := state.Succession().IssuerUnder(root.ID)
	hasClusters := anyLive || state.Hierarchy().NeedsIntermediate(now)
	compromised := active != nil && active.Tainted != nil
	if !hasClusters || compromised {
		return nil
	}
	if _, err := doc.ClusterSigner(td, root); err != nil {
		return health.List("downstream.intermediate", health.CriticalIf(anyLive), "this CA",
			"cannot sign the issuers of its clusters", err.Error())
	}
	if next := doc.Prepared(td); next != nil {
		if err := doc.CheckIntermediate(td, next); err != nil {
			return health.Warn("downstream.intermediate", "this CA",
				"holds back its next issuer, which could not sign those of its clusters", err.Error())
		}
	}
	return nil
}

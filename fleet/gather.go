package fleet

import (
	"context"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// Every cluster processes each write of the parent that changes a CRL. A revocation or a rotation changes the CRLs of
// all clusters, so a large fleet would be busy with the first new CRLs while the others arrive. The parent therefore
// gathers the reports for a short time, and stores them in one write.

const (
	// gatherFrom is the smallest number of connected clusters for which that is worth a delay.
	gatherFrom = 20
	// gatherTime limits the delay, and gatherStep is how often the reports are counted.
	gatherTime, gatherStep = 3 * time.Second, 100 * time.Millisecond
)

// gather waits while many reports are about to arrive.
func (s *Service) gather(ctx context.Context) {
	for end := time.Now().Add(gatherTime); ctx.Err() == nil && time.Now().Before(end); time.Sleep(gatherStep) {
		if !s.expectsReports(s.env.Authority.Document().Of(s.env.Domain)) {
			return
		}
	}
}

// expectsReports reports whether more than a tenth of a large fleet has yet to confirm the newest revision. A few
// clusters that are stuck cause no delay.
func (s *Service) expectsReports(state *document.DomainState) bool {
	revision := state.Revision()
	connected := 0
	behind := 0
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range state.Downstream {
		x := &state.Downstream[i]
		p := s.peers[key{x.Cluster, x.Account}]
		applied := x.Applied()
		if p == nil || p.streams == 0 {
			continue
		}
		if p.received != nil {
			applied = p.received.report.Applied
		}
		connected++
		if applied < revision {
			behind++
		}
	}
	return connected >= gatherFrom && behind > connected/10
}

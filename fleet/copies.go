package fleet

import (
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/ca/advice"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/pki"
)

// A restored backup of a cluster has the original's keys, and higher CRL numbers. The parent cannot tell whether the
// original is gone. So it takes no CRL that would lift a revocation, and reports two CAs that run at once. reclaim.go
// has the cluster's side.

const (
	// linkLifetime is how long a stream counts after its last report.
	linkLifetime = 3 * heartbeat
	// outrankedAfter is how long a CA has to raise its CRL number above the parent's, before that is a finding.
	outrankedAfter = 10 * time.Second

	twinsText = "two CAs report under its name; stop the one that is a copy"
)

// link is a stream that has reported.
type link struct {
	first, last time.Time
	received    received
}

// heard stores the request of a stream for Run.
func (p *peer) heard(l *link, r received, now time.Time) {
	if l.first.IsZero() {
		l.first = now
		p.links = append(p.links, l)
	}
	l.last = now
	l.received = r
	p.contact = now.UTC()
	p.submit(l, now)
}

// closed removes a stream. If that leaves one of two CAs, its request is the cluster's again.
func (p *peer) closed(l *link, now time.Time) {
	twins := p.twins(now)
	p.links = slices.DeleteFunc(p.links, func(o *link) bool { return o == l })
	if twins = slices.DeleteFunc(twins, func(o *link) bool { return o == l }); len(twins) > 0 {
		p.submit(twins[0], now)
	}
}

func (p *peer) submit(l *link, now time.Time) {
	r := l.received
	for _, o := range p.twins(now) {
		if o != l {
			r.twins = true
			r.crls = slices.Concat(r.crls, o.received.crls)
		}
	}
	p.received = &r
}

// twins returns two streams that come from different CAs, or nil. A CA has one leader, so its earlier stream is silent
// once the next one has reported.
func (p *peer) twins(now time.Time) []*link {
	for i, earlier := range p.links {
		for _, later := range p.links[i+1:] {
			bothLive := now.Sub(earlier.last) < linkLifetime && now.Sub(later.last) < linkLifetime
			if bothLive && earlier.last.After(later.first) {
				return []*link{earlier, later}
			}
		}
	}
	return nil
}

// checkKeepsEntries says why a CRL would lift a revocation, or "". Entries leave a CRL when their certificates expire,
// which only the cluster knows. It is believed if it has not been restored since the stored CRL, and has received it.
func checkKeepsEntries(
	s *document.DomainState, x *document.DownstreamServer, r *received, c document.IssuerCRL, now time.Time,
) string {
	have := crlOf(s.HierarchyCRLs(), c.Issuer) // a copy may have joined under another name
	if have == nil || have.Entries == 0 || now.After(have.Next) || !c.Supersedes(*have) {
		return ""
	}
	// A lagging replica keeps the leader from confirming what it has received.
	hasReceived := r.report.Applied >= x.Changed || len(r.report.Lagging) > 0
	sameCA := !r.twins && crlOf(x.CRLs, c.Issuer) != nil &&
		document.SameEpoch(pki.CRLNumber(pki.ParseCRL(c.CRL)), pki.CRLNumber(pki.ParseCRL(have.CRL)))
	lifted := len(onlyOn(have.CRL, c.CRL))
	if lifted == 0 || (sameCA && hasReceived) {
		return ""
	}
	return fmt.Sprintf("the CRL of issuer %s was discarded, because it lacks %s of the previous one. A restored "+
		"cluster adds them by itself", c.Issuer, text.Count(lifted, "revoked certificate"))
}

// copyProblems returns a finding for each cluster of which this replica sees two CAs. Forgetting the cluster
// closes their streams, but both can still issue, so the finding stays.
func (s *Service) copyProblems(now time.Time) (out []health.Finding) {
	state := s.env.Authority.Document().Of(s.env.Domain)
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range state.Downstream {
		x := &state.Downstream[i]
		p := s.peers[key{x.Cluster, x.Account}]
		problem := "has two CAs with the same keys"
		if !x.Forgotten.IsZero() && x.Refused == twinsText && now.Before(distribute.AcceptedUntil(state, x)) {
			problem = "had two CAs with the same keys when it was forgotten, and their issuer is still valid"
		} else if p == nil || (p.twins(now) == nil && !p.outranked(x, now)) {
			continue
		}
		f := health.Found("downstream.duplicate", health.Warning, "cluster "+state.DownstreamName(x), "%s", problem)
		f.Remedy = advice.StopCopy + " " + advice.CA{Setup: s.env.Advice, State: state}.ShutOut(x).String()
		out = append(out, f)
	}
	return out
}

// outranked reports whether the only stream comes from a CA that has not signed the stored CRLs. The other CA may be
// connected to another replica.
func (p *peer) outranked(x *document.DownstreamServer, now time.Time) bool {
	if len(p.links) != 1 {
		return false
	}
	l := p.links[0]
	hadTime := l.received.report.Applied >= x.Changed && now.Sub(l.first) >= outrankedAfter
	live := now.Sub(l.last) < linkLifetime
	return live && hadTime && slices.ContainsFunc(l.received.crls, func(c document.IssuerCRL) bool {
		have := crlOf(x.CRLs, c.Issuer)
		return have != nil && have.Supersedes(c)
	})
}

package fleet

import (
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/pki"
)

// This file is the parent's defense against a copy of a cluster's CA. A restored backup has the original's keys, and
// higher CRL numbers. The parent cannot tell whether the original is gone. So it takes no CRL that would lift a
// revocation, and it reports two CAs that run at once under one name ("twins"). reclaim.go has the cluster's side.

const (
	// linkLifetime is how long after its last report a stream is regarded as live.
	linkLifetime = 3 * heartbeat
	// outrankedAfter is how long a CA has to raise its CRL number above the parent's, before that is a finding.
	outrankedAfter = 10 * time.Second

	twinsText = "two CAs report under its name; stop the one that is a copy"
)

// link is a stream from a cluster that has carried at least one report.
type link struct {
	first, last time.Time // when its first and its latest report arrived
	received    received  // its latest request
}

// heard records a request that has arrived on the stream l, and submits it.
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

// closed removes a stream. If it came from one of two twins, it submits the other twin's request again.
func (p *peer) closed(l *link, now time.Time) {
	twins := p.twins(now)
	p.links = slices.DeleteFunc(p.links, func(o *link) bool { return o == l })
	if twins = slices.DeleteFunc(twins, func(o *link) bool { return o == l }); len(twins) > 0 {
		p.submit(twins[0], now)
	}
}

// submit makes the latest request on l the one that the Recorder stores for the cluster. If there is a twin, it marks
// the request and adds the twin's CRLs.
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
// once its next one has reported. An earlier stream that reports after that must come from another CA.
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

// checkKeepsEntries returns why the CRL c must be discarded because it would lift a revocation, or "" if it may be
// stored. Entries rightly leave a CRL when their certificates expire, which only the cluster knows. The parent trusts
// the cluster on that if the cluster has not been restored since the stored CRL, and has received that CRL back.
func checkKeepsEntries(
	s *document.DomainState, x *document.DownstreamServer, r *received, c document.IssuerCRL, now time.Time,
) string {
	stored := crlOf(s.Hierarchy().CRLs(), c.Issuer) // a copy may have joined under another name
	if stored == nil || stored.Entries == 0 || now.After(stored.Next) || !c.Supersedes(*stored) {
		return ""
	}
	// A lagging replica keeps the leader from confirming what it has received.
	hasReceived := r.report.Applied >= x.Changed || len(r.report.Lagging) > 0
	sameCA := !r.twins && crlOf(x.CRLs, c.Issuer) != nil &&
		document.SameEpoch(pki.CRLNumber(pki.ParseCRL(c.CRL)), pki.CRLNumber(pki.ParseCRL(stored.CRL)))
	lifted := len(onlyOn(stored.CRL, c.CRL))
	if lifted == 0 || (sameCA && hasReceived) {
		return ""
	}
	return fmt.Sprintf("the CRL of issuer %s was discarded, because it lacks %s of the previous one. A restored "+
		"cluster adds them by itself", c.Issuer, text.Count(lifted, "revoked certificate"))
}

// outranked reports whether the cluster's only stream sends CRLs with lower numbers than the stored ones, although it
// has had time to raise them. Another CA has then signed the stored CRLs, and may be connected to another replica.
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

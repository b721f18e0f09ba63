package consumers

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
)

// This file detects the streams that do not have the SVID which they should have by now. It compares each wanted SVID
// with what the stream has acknowledged, and allows some time for the delivery.

// A stream may lack an SVID for a quarter of that SVID's remaining lifetime, within these bounds.
const minLack, maxLack = 5 * time.Second, 30 * time.Second

// lack is a stream's wait for a newer version than it has.
type lack struct {
	has   string    // the version that the stream had when the wait began
	until time.Time // when the wait becomes a failure
}

// holding is what a stream has been delivered under one name.
type holding struct {
	svid     SVID   // without NotAfter if it has no valid one
	lacks    string // why it has long lacked the SVID that it should have
	starting bool   // it has never had an SVID, and may yet get one
}

// isWorseThan orders holdings for a report. One that is starting is the least bad. If both or neither have a valid
// SVID, one that lacks its update is worse. Otherwise the earlier expiry is worse.
func (h holding) isWorseThan(o holding) bool {
	switch {
	case h.starting != o.starting:
		return o.starting
	case (h.lacks != "") != (o.lacks != "") && h.svid.NotAfter.IsZero() == o.svid.NotAfter.IsZero():
		return h.lacks != ""
	}
	return h.svid.NotAfter.Before(o.svid.NotAfter)
}

// Lacks describes the consumer if the stream has long been without an SVID that it should have, or returns nil.
// It must be called regularly, because Workloads uses its results too. An SVID without a version is one that the agent
// lacks too. A consumer that rejects its updates is left to Programs.
func (s *Stream) Lacks(wanted []SVID) *chanceryv1.ReportedProgram {
	c := s.of
	s.table.mu.Lock()
	defer s.table.mu.Unlock()
	before := s.lacking
	s.lacking = map[string]lack{}
	s.holds = nil
	if i := slices.IndexFunc(wanted, func(v SVID) bool { return c.hasWritten(v.Name) }); i >= 0 {
		wanted = wanted[i : i+1]
	}
	for _, v := range wanted {
		if h := s.holding(v, before); s.holds == nil || h.isWorseThan(*s.holds) {
			s.holds = &h
		}
	}
	if s.holds == nil || s.holds.lacks == "" {
		return nil
	}
	out := &chanceryv1.ReportedProgram{
		Name: c.name(), Pod: c.Pod, Failure: syncwire.Undelivered, Why: syncwire.LacksSVID + s.holds.lacks,
	}
	if s.holds.svid.NotAfter.IsZero() {
		out.Failure = syncwire.Unserved
	}
	return out
}

// hasWritten reports whether a writer has chosen this SVID for its files. Its program sees no other.
func (c *consumer) hasWritten(name string) bool {
	return c.dir.program.Identity != "" && c.dir.program.Identity == pathOf(name)
}

// holding returns what the stream has in place of an SVID, and continues its wait for that one. mu is held.
func (s *Stream) holding(v SVID, before map[string]lack) holding {
	c := s.of
	now := time.Now()
	ackedVersion, sent := s.seen.SVIDs[v.Name]
	at := c.find(v.Name, v.Version)
	handed := at >= 0 && s.table.progress.covers(c.SVIDs[at].number)
	neverAcknowledges := sent && ackedVersion == ""
	rejects := len(s.seen.Rejected) > 0
	reloading := now.Before(c.reloading) && !rejects
	// An SVID counts as delivered once it is acknowledged. Sending it is enough for a stream that has acknowledged
	// none, and for a writer that is still reloading its program.
	delivered := ackedVersion == v.Version || (handed && (reloading || (neverAcknowledges && !rejects)))
	if v.Version != "" && delivered {
		return holding{svid: v}
	}
	h := holding{svid: c.lastDelivered(v, ackedVersion)}
	h.starting = ackedVersion == "" && h.svid.NotAfter.IsZero()
	left := v.NotAfter.Sub(now)
	switch {
	case rejects:
		return h
	case left <= 0: // the agent has no valid SVID either, so the stream is not at fault
		h.starting = h.starting && now.Sub(c.joined) < maxLack
		return h
	}
	l, known := before[v.Name]
	if !known || l.has != ackedVersion {
		l = lack{ackedVersion, now.Add(min(max(left/4, minLack), maxLack))}
	}
	s.lacking[v.Name] = l
	if now.Before(l.until) {
		return h
	}
	if h.starting && handed { // a writer may well have written it
		h.svid = v
	} else if !sent && !handed { // this stream has none
		h.svid = SVID{Path: v.Path}
	}
	h.starting = false
	h.lacks = "it has not read or acknowledged what it was sent"
	if s.withheld != nil {
		h.lacks = s.withheld.Error()
	}
	return h
}

// lastDelivered returns the unexpired SVID that a consumer has under the name of v. version is the one that its stream
// has acknowledged, if any. If v has no name, any that the program sees will do.
func (c *consumer) lastDelivered(v SVID, version string) SVID {
	for _, h := range slices.Backward(c.SVIDs) {
		seen := v.Name == "" && (c.dir.program.Identity == "" || c.hasWritten(h.Name))
		fromEarlierStream := version == "" && h.Acked && (seen || sameResource(h.Name, v.Name))
		if fromEarlierStream || (h.Name == v.Name && h.Version == version) {
			return SVID{Issuer: h.Issuer, NotAfter: h.NotAfter, Lifetime: h.lifetime, Path: v.Path}
		}
	}
	return SVID{Path: v.Path}
}

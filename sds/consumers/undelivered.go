package consumers

import (
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/api/syncwire"
)

// A stream may lack an SVID for a quarter of that SVID's lifetime, within these bounds.
const minLack, maxLack = 5 * time.Second, 30 * time.Second

// lack is a stream's wait for a newer version than it has.
type lack struct {
	has   string
	until time.Time
}

// Lacks describes the consumer if the stream has long been without an SVID that it should have, or returns nil.
// It must be called regularly. A consumer that rejects its updates is left to Programs.
func (s *Stream) Lacks(wanted []SVID) (out *chanceryv1.ReportedProgram) {
	t := s.table
	c := s.of
	t.mu.Lock()
	defer t.mu.Unlock()
	before := s.lacking
	s.lacking = map[string]lack{}
	for _, v := range wanted {
		has, sent := s.seen.SVIDs[v.Name]
		at := c.find(v.Name, v.Version)
		handed := at >= 0 && t.covers(c.SVIDs[at].number)
		neverAcknowledges := sent && has == ""
		delivered := has == v.Version || (handed && neverAcknowledges)
		left := time.Until(v.NotAfter)
		if delivered || left <= 0 || len(s.seen.Rejected) > 0 {
			continue
		}
		l, known := before[v.Name]
		if !known || l.has != has {
			l = lack{has, time.Now().Add(min(max(left/4, minLack), maxLack))}
		}
		s.lacking[v.Name] = l
		if time.Now().Before(l.until) || out.GetFailure() == syncwire.Unserved {
			continue
		}
		why := "it has not read or acknowledged what it was sent"
		if s.withheld != nil {
			why = s.withheld.Error()
		}
		out = &chanceryv1.ReportedProgram{
			Name: c.name(), Pod: c.Pod, Failure: syncwire.Undelivered, Why: syncwire.LacksSVID + why,
		}
		expired := has != "" && c.find(v.Name, has) < 0
		if expired || (!sent && !handed) {
			out.Failure = syncwire.Unserved
		}
	}
	return out
}

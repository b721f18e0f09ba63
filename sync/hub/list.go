package hub

import (
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/rotate/evidence"
)

// Agent is a snapshot of a connected agent.
type Agent struct {
	ID, Remote string
	Origin     evidence.Origin
	Pod        string // the bytes of its pod's hash; empty if unknown
	NodeMode   bool   // it requests the pods of its node, which does not mean that it may

	Served   []*chanceryv1.ServedSvid // must not be changed
	Omitted  uint64                   // SVIDs that were not kept
	Pending  bool                     // it has not acknowledged the last roots and CRLs
	Rejected string                   // why, if it rejected them
	Release  string                   // as reported, or "other" if that text is malformed

	findings []*chanceryv1.AgentFinding
	stream   *stream
}

// Agents returns a snapshot of each connected agent that has sent its first request.
func (h *Hub) Agents() []Agent {
	all := []Agent{}
	for a := range h.Scan() {
		all = append(all, a.Clone())
	}
	return all
}

// AgentsWithoutSVIDs is like Agents, but leaves out Served, which is most of the cost.
func (h *Hub) AgentsWithoutSVIDs() []Agent {
	h.mu.Lock()
	defer h.mu.Unlock()
	all := make([]Agent, 0, len(h.streams))
	for s := range h.streams {
		if s.reported {
			all = append(all, h.describe(s))
		}
	}
	return all
}

// describe returns a stream's agent without Served. The caller holds mu.
func (h *Hub) describe(s *stream) Agent {
	return Agent{
		ID: s.id, Remote: s.remote, Origin: s.origin, Pod: s.pod, NodeMode: s.nodeMode,
		Omitted: s.omitted, Pending: h.current != nil && s.acknowledged < h.current.content,
		Rejected: s.refused, Release: s.release, findings: s.findings, stream: s,
	}
}

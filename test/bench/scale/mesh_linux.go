package main

import (
	"maps"
	"net/netip"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/mesh"
)

// calls returns one of the Services that a pod calls. They are spread evenly, so the pods of a node share few.
func (p pod) calls(i int) (service int) {
	return int((int64(p.slot)*104_729%1_000_003 + int64(i)*7919) % int64(*services))
}

func clusterIP(service int) netip.Addr {
	return netip.AddrFrom4([4]byte{172, 20, byte(service / 250), byte(1 + service%250)})
}

// subscription is that of a simulated agent, all of whose pods have a proxy.
type subscription struct {
	node   int
	topics map[mesh.Topic]bool
	serial uint64
	// waiting is set until the last interest is answered, and stale while the topics may be outdated.
	waiting, stale bool
}

// interest returns how the topics have changed. Like an agent's, those of deleted pods stay for longer than a run.
func (s *subscription) interest() *chanceryv1.MeshInterest {
	topics := map[mesh.Topic]bool{mesh.DialedByName: true}
	for slot := s.node; slot < apps; slot += nodes {
		if p := podAt(slot); p.node() == s.node {
			topics[mesh.EndpointTopic(p.namespace(), netip.MustParseAddr(p.ip()))] = true
			topics[mesh.EgressTopic(p.namespace(), p.app())] = true
			for i := range *dials {
				topics[mesh.AddressTopic(clusterIP(p.calls(i)))] = true
			}
		}
	}
	in := &chanceryv1.MeshInterest{Serial: s.serial + 1, Restart: s.topics == nil, Alone: s.serial > 0}
	for t := range topics {
		if !s.topics[t] {
			in.Add = append(in.Add, []byte(t))
		}
	}
	s.stale = false
	if len(in.Add) == 0 {
		return nil
	}
	maps.Copy(topics, s.topics)
	s.topics = topics
	s.serial = in.Serial
	s.waiting = true
	return in
}

// take handles an update, and returns the interest that is due, or nil.
func (s *subscription) take(u *chanceryv1.SyncUpdate) *chanceryv1.MeshInterest {
	s.stale = s.stale || u.GetNode() != nil
	for _, c := range u.GetMesh() {
		if c.GetLost() {
			s.topics = nil
			s.waiting = false
			s.stale = true
		} else if c.GetAnswers() == s.serial {
			s.waiting = false
		}
	}
	if s.waiting || !s.stale {
		return nil
	}
	return s.interest()
}

package meshsync

import (
	"slices"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/policy"
)

// This file serves agents of 0.9.0, which send no protocol number. They implement no policy feature, and would reject a
// set that names one and keep their previous set. So the server does for them what later agents do themselves: it
// replaces such a set by a denial, and reports that. Delete this file with the support for 0.9.0.

// noteProtocol records whether the agent speaks the protocol of 0.9.0, which each of its requests shows.
func (s *PolicyStream) noteProtocol(m *chanceryv1.SyncRequest) {
	agent := syncwire.Peer{Protocol: m.GetProtocol(), Release: m.GetRelease()}
	s.registry.mu.Lock()
	defer s.registry.mu.Unlock()
	s.unnumbered = agent.Speaks() <= syncwire.Unnumbered
}

// enforceable returns a set as the stream's agent must get it. The caller holds the registry's lock.
func (s *PolicyStream) enforceable(set *policy.Set) *policy.Set {
	if !s.unnumbered || set == nil {
		return set
	}
	if features := set.Features(); len(features) > 0 {
		return set.Unsupported(features)
	}
	return set
}

// withDenial adds the rejection that a later agent would report, if the item was sent a denial in place of its set.
// The caller holds the registry's lock.
func (it *policyItem) withDenial(reported []*chanceryv1.PolicyRejection) []*chanceryv1.PolicyRejection {
	why := policy.WhyUnsupported(it.stream.enforceable(it.sent))
	if why == "" {
		return reported
	}
	denial := &chanceryv1.PolicyRejection{Generation: it.sent.Generation, Consumer: "the agent", Why: why}
	return slices.Insert(slices.Clone(reported), 0, denial)
}

package hub

import (
	"slices"

	"google.golang.org/protobuf/proto"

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

// NodePods returns the pod list that a node agent is sent, or nil for other agents.
func (a Agent) NodePods() *chanceryv1.NodePods {
	if !a.NodeMode || a.stream.node == nil {
		return nil
	}
	list, _ := a.stream.node.Pods()
	return list
}

// Registrations returns the registrations that a machine's agent is sent, or nil for other agents.
func (a Agent) Registrations() *chanceryv1.MachineRegistrations {
	if a.stream.machine == nil {
		return nil
	}
	list, _ := a.stream.machine.Registrations()
	return list
}

// IsMachine reports whether the agent is that of an enrolled machine.
func (a Agent) IsMachine() bool { return a.stream.machine != nil }

// Clone returns a copy of an agent from Scan that stays valid.
func (a Agent) Clone() Agent {
	a.Served = slices.Clone(a.Served)
	for i, x := range a.Served {
		a.Served[i] = proto.CloneOf(x)
	}
	return a
}

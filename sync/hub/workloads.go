package hub

import "github.com/chancery-project/chancery/api/chanceryv1"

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

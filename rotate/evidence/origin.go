package evidence

// Origin is where an agent runs, according to its credential. Any field may be empty.
type Origin struct {
	Cluster, Node string `json:",omitempty"`
	PodName       string `json:",omitempty"` // NAMESPACE/NAME
	// Machine and MachineUID are set for an enrolled machine.
	Machine, MachineUID string `json:",omitempty"`
	NodeAgent           bool   `json:",omitempty"` // it may serve the pods of its node
	// NodeKey is a hash of the UID of its Node, because a later Node may have the same name. A collision only prolongs
	// a wait.
	NodeKey uint32 `json:",omitempty"`
}

// node returns CLUSTER/NAME, or "" if the agent is not known to run on a Kubernetes node.
func (o Origin) node() string {
	if o.Node == "" || o.Machine != "" {
		return ""
	}
	return o.Cluster + "/" + o.Node
}

// AgentName names an agent in messages. The identity is not enough: node agents share one, and so may machines.
func (o Origin) AgentName(identity string) string {
	name := "agent " + identity
	switch {
	case o.Machine != "":
		return "machine " + o.Machine + " (" + identity + ")"
	case o.NodeAgent && o.node() != "":
		return "agent of node " + o.node()
	case o.PodName != "":
		name += " in pod " + o.PodName
	}
	if o.node() != "" {
		name += " on " + o.node()
	}
	return name
}

// detailLimit returns how many of an agent's consumers are kept by name. Any pod may run a sidecar agent, so those get
// little memory.
func (o Origin) detailLimit() int {
	switch {
	case o.NodeAgent:
		return maxDetails
	case o.Machine != "":
		return 100
	}
	return maxLagging
}

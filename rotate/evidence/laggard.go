package evidence

import (
	"cmp"
	"time"

	"github.com/chancery-project/chancery/ca/document/wait"
)

// Laggard is a client or an agent that a rotation waits for, or one consumer of such an agent.
type Laggard struct {
	Consumer  uint64
	Name, Why string
	Until     time.Time
	Connected bool
	// Pod is NAMESPACE/NAME as far as the ledger knows it. Otherwise PodKey, unless it is 0, identifies the pod.
	Pod    string
	PodKey uint64
	// Node is CLUSTER/NAME. Process names one consumer of an agent. Each may be empty.
	Node, Machine, Process string

	reason wait.Reason  // set for a client or an agent as a whole
	course *wait.Course // how the wait ends; may be nil
}

// String describes the laggard and its reason in one line.
func (l Laggard) String() string {
	if l.Process == "" {
		return l.Name + ": " + l.Why
	}
	return l.Name + ": " + l.Process + ": " + l.Why
}

// Course says how the wait for a laggard ends.
func (l Laggard) Course() wait.Course { return *cmp.Or(l.course, new(wait.Course)) }

// locate adds a consumer's node, machine and pod to its row.
func locate(e *entry, row Laggard) Laggard {
	row.Node = e.agent.origin.node()
	row.Machine = e.agent.origin.Machine
	if e.client.caller != nil {
		row.Pod = e.client.caller.CallerPod
		row.Machine = e.client.caller.Machine
		if row.Machine == "" {
			row.Node = e.client.caller.Location
		}
	}
	if !e.agent.origin.NodeAgent {
		row.Pod = cmp.Or(row.Pod, e.agent.origin.PodName)
		if e.pod != severalPods {
			row.PodKey = e.pod
		}
	}
	return row
}

// isAt reports whether the location of an entry matches, or that of any pod that its reports name.
func isAt(e *entry, match func(Laggard) bool) bool {
	at := locate(e, Laggard{})
	found := match(at)
	try := func(pod string) {
		at.Pod = pod
		found = found || (pod != "" && match(at))
	}
	for i := range e.agent.reports {
		x := &e.agent.reports[i]
		for _, d := range x.details {
			try(d.Pod)
		}
		for _, p := range x.watched {
			try(p.pod)
		}
		for _, pod := range x.pods {
			try(pod)
		}
	}
	return found
}

// unconfirmedRow narrows the row of an agent to one consumer that is merely delivered to.
func unconfirmedRow(d detail, one Laggard) Laggard {
	one.Process = d.Name
	one.course = &wait.Course{Workload: d.workload}
	one.Why = cmp.Or(d.unconfirmed, d.Why, "nothing shows that it loads new roots")
	one.Pod = cmp.Or(d.Pod, one.Pod)
	return one
}

package phases

import "github.com/chancery-project/chancery/ca/document"

// replicasGate decides GateReplicas.
type replicasGate struct {
	doc      *document.Document
	rotation *document.Rotation

	status  *replicaStatus
	reports *phaseReports
}

func newReplicasGate(in *phaseInput) *replicasGate {
	return &replicasGate{
		doc: in.doc, rotation: in.rotation, status: newReplicaStatus(in), reports: newPhaseReports(in),
	}
}

// evaluate waits until every live replica has applied the document version that began the phase (decision D4).
func (rg *replicasGate) evaluate() Gate {
	g := Gate{Name: GateReplicas}
	for _, l := range rg.doc.Live() {
		g.Want++
		if n := rg.status.record(l.Replica); n == nil {
			g.add(rg.reports.forReplica(l.Replica, "has not reported its status yet"))
		} else if n.Acknowledged < rg.rotation.Version {
			g.add(rg.reports.forReplica(l.Replica, "has document version %d; the phase began with %d",
				n.Acknowledged, rg.rotation.Version))
		} else {
			g.Have++
		}
	}
	g.Passed = g.Want > 0 && g.Have == g.Want // a document without live replicas proves nothing
	return g
}

package meshwhy

import (
	"path"

	"github.com/chancery-project/chancery/diagnose/why"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/callpath"
	"github.com/chancery-project/chancery/policy"
)

// checkWaypoints follows the call through each waypoint, and then as the waypoint's own call to the backends.
func (d *callDiagnosis) checkWaypoints() {
	client := d.facts.Client
	if len(d.facts.Waypoints) == 0 {
		d.Add("policy", why.Unknown, fixExplain+" for the waypoint",
			"the call passes a waypoint, whose policies were not evaluated")
	}
	for _, w := range d.facts.Waypoints {
		name := path.Join(w.Cluster, w.Namespace, w.Name)
		if w.Service == "" {
			d.Add("waypoint", why.Problem, "give the Service a waypoint in its own namespace, in each cluster",
				"the waypoint %s does not serve the Service, and closes the connection", name)
			continue
		}
		d.Add("waypoint", why.OK, "", "the call passes %s, which calls the backends as %s", name, d.idOf(w.Workload))
		d.checkBackends(&callpath.Backends{
			Workload: w.Workload, Address: w.Address, Count: 1, Port: mesh.WaypointPort, Policies: w.AtZtunnel,
		})
		d.checkBackends(&w.Backends)
		if w.Cluster != "" && w.Cluster != client.Cluster {
			d.Add("endpoints", why.Unknown, "", "the backends in cluster %s were not checked", w.Cluster)
			continue
		}
		// Behind the waypoint, the backends see the waypoint as the client.
		d.facts.Client = w.Workload
		for i := range d.facts.Backends {
			d.checkBackends(&d.facts.Backends[i])
		}
		d.facts.Client = client
	}
	for _, b := range d.facts.Backends {
		if d.admitsClient(&b) {
			d.Add("waypoint", why.Note,
				"make the pod admit only the waypoint, as `chancery proxy waypoint --backends` does",
				"the client can avoid the waypoint's policies by dialing %s directly", describeBackends(&b))
		}
	}
}

// admitsClient reports whether the backends would accept a call that the client makes directly, without the waypoint.
func (d *callDiagnosis) admitsClient(b *callpath.Backends) bool {
	if b.Proxy == callpath.None || b.Policies == nil {
		return b.Proxy == callpath.None
	}
	e, err := policy.NewEffective(b.Policies)
	return err == nil && e.Decide(d.query(b, d.usesMTLS(b))).Outcome == policy.Allowed
}

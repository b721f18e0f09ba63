package control

import (
	"encoding/json"
	"fmt"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
)

// deriveZones adds the zones of the changed nodes to an update, or all. Agents compare theirs with topology hints.
func deriveZones(c *clusterObjects, changes registry.Changes, all bool, next update) {
	derive := func(node string) {
		var r *mesh.Resource
		if zone := c.zoneOf(node); zone != "" {
			r = &mesh.Resource{Zone: zone}
		}
		next[mesh.ZoneKey(node)] = r
	}
	for key := range changes.Objects {
		if key.Kind == registry.Nodes {
			derive(key.Name.Name)
		}
	}
	if all {
		for _, o := range c.registry.List(registry.Nodes) {
			derive(o.Name.Name)
		}
	}
}

// limitHints marks a destination that has topology hints, or removes them if they are too large. They count towards no
// budget, so that they never close a Service, and may at most double what its endpoints take.
func limitHints(d *mesh.Destination, in *serviceInput, c cost) {
	size := 0
	endpoints := 0
	for _, p := range d.Ports {
		endpoints += len(p.Endpoints)
		for _, e := range p.Endpoints {
			if e.ForNodes != "" || e.ForZones != "" {
				hints, _ := json.Marshal([]string{e.ForNodes, e.ForZones}) // strings cannot fail
				size += len(`"forNodes":"forZones":`) + len(hints)
			}
		}
	}
	room := max(min(endpoints*endpointBytes, maxServiceBytes-c.encoded), 0)
	if size <= room {
		d.Hinted = size > 0
		return
	}
	for _, p := range d.Ports {
		for i := range p.Endpoints {
			p.Endpoints[i].ForNodes = ""
			p.Endpoints[i].ForZones = ""
		}
	}
	cause := fmt.Sprintf("its topology hints take %d bytes, and %d are free", size, room)
	in.found = append(in.found, warningOf(in.instances[0].Object, cause, "proxies use its endpoints in all zones"))
}

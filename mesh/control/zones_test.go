package control

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/chancery-project/chancery/mesh"
)

func TestHintsAndZonesArePublished(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startFileMesh(t)
		m.setPolicies("")
		hinted := func(zone string) string {
			return tenantService("near", "10.96.1.1", 1, `{addresses: [10.2.0.1],
 hints: {forNodes: [{name: n1}], forZones: [{name: east}, {name: `+zone+`}]}}`)
		}
		expect := func(want string, warnings int) {
			t.Helper()
			d := m.published("acme/near")
			e := d.Ports[0].Endpoints[0]
			got := fmt.Sprintf("%v %s %s", d.Hinted, e.ForNodes, e.ForZones)
			if got != want || len(m.Findings.warnings()) != warnings {
				t.Errorf("got %q, want %q; warnings: %q", got, want, m.Findings.warnings())
			}
			m.expectFaulty()
		}
		m.write(hinted("west") +
			"{apiVersion: v1, kind: Node, metadata: {name: n1, labels: {" + zoneLabel + ": east}}}")
		expect("true n1 east,west", 0)
		if got := m.sent(mesh.ZoneKey("n1")).Zone; got != "east" {
			t.Errorf("the node's zone is %q", got)
		}

		m.write(strings.Replace(hinted("west"), "clusterIP:", "internalTrafficPolicy: Local, clusterIP:", 1))
		expect("false  ", 0)
		if m.table().Has(mesh.ZoneKey("n1")) {
			t.Error("a deleted node has a zone")
		}
		m.write(hinted(strings.Repeat("w", endpointBytes)))
		expect("false  ", 1)
	})
}

package control

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/mesh"
)

// sent returns a resource as agents get it.
func (m *fileMesh) sent(key string) (r mesh.Resource) {
	m.Helper()
	data, _ := m.table().encoded.Get(key)
	if err := json.Unmarshal(data, &r); err != nil {
		m.Fatalf("%s: %v", key, err)
	}
	return r
}

func TestALargeHeadlessServiceIsOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startFileMesh(t)
		m.setPolicies("")
		const pods, ports = 4000, 5
		list := repeated(ports, func(i int) string { return fmt.Sprintf("{name: p%d, port: %[1]d}", i+1) })
		m.write(strings.Replace(tenantService("workers", "None", ports,
			repeated(pods, func(i int) string { return fmt.Sprintf("{addresses: [10.2.%d.%d]}", i/250, i%250) })),
			"{name: p1, port: 80}", list, 1))
		m.expectFaulty()
		open := m.sent("acme/workers").Destination.For(mesh.Client{}).Ports
		if len(open) != ports || len(open[ports-1].Endpoints) != pods {
			t.Errorf("proxies get %d ports, the first with %d endpoints", len(open), len(open[0].Endpoints))
		}
		if got := m.Findings.warnings(); len(got) > 0 {
			t.Errorf("warnings: %q", got)
		}
	})
}

func TestTheOldestServicesThatFitStayOpen(t *testing.T) {
	b := &budget{services: map[string]*account{}}
	add := func(name string, mib int) {
		b.set(name, &account{created: time.Unix(int64(len(b.services)), 0), cost: cost{claims: 1, derived: mib << 20}})
	}
	add("first", 10)
	add("second", 10)
	add("small", 6)
	if changed := b.assign(); !slices.Equal(changed, []string{"second"}) ||
		b.services["second"].allowance != (allowance{namespaceTooLarge, 1}) {
		t.Errorf("%q have changed; the second has %+v", changed, b.services["second"].allowance)
	}
	b.set("first", nil)
	if changed := b.assign(); !slices.Equal(changed, []string{"second"}) || b.services["second"].closed != "" {
		t.Errorf("once there is room, %q have changed; the second has %+v", changed, b.services["second"].allowance)
	}
}

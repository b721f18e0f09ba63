package ads

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/internal/mesh"
)

// A listener that gained a log would lose its connections.
func TestOnlyNewProxiesReportHandshakes(t *testing.T) {
	build := func(unreported bool) (before, after string) {
		l := outboundListener(netip.MustParseAddrPort("127.0.0.1:1"), "db", &mesh.Port{Protocol: mesh.TCP}, style{})
		o := &own{unreported: unreported}
		r := &resources{listeners: []*resource{newResource(l.Name, l)}}
		before = r.listeners[0].Version
		o.addHandshakeLogs(r)
		o.finishListeners(r)
		return before, r.listeners[0].Version
	}
	before, running := build(true)
	if running != currentListener+before || !lacksMark(map[string]string{"db": running}, reportingListener) {
		t.Errorf("a proxy from 0.4.0 gets version %s of listener %s", running, before)
	}
	_, fresh := build(false)
	versions := map[string]string{"db": fresh}
	if strings.HasSuffix(fresh, before) || lacksMark(versions, reportingListener) || lacksMark(versions, currentListener) {
		t.Errorf("a new proxy gets version %s of listener %s", fresh, before)
	}
}

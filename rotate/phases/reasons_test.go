package phases

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
)

// If several replicas list a consumer, the reason comes from the one that it is connected to. The others know only that
// they issued it a certificate.
func TestReasonComesFromTheConnectedReplica(t *testing.T) {
	now := epoch
	d := document.New()
	d.Version = 5
	d.Logs = []document.LogState{{ID: 1, Replica: "a"}, {ID: 2, Replica: "b"}, {ID: 3, Replica: "c"}}
	d.Domains[td.String()] = &document.DomainState{Generation: 2, Rotation: &document.Rotation{
		ID: "r", Kind: document.KindRoot, Phase: document.PhaseRetire, Version: 5, Since: now, Generation: 2,
	}}
	until := now.Add(time.Hour)
	record := func(name, why string, here bool) statusrecord.Record {
		return statusrecord.Record{Replica: name, Acknowledged: 5, Evidence: statusrecord.Evidence{
			Goal: document.Goal{Generation: 2}, Total: 1, Behind: []statusrecord.Behind{{Consumer: 7, Until: until, Here: here}},
			Sample: []statusrecord.Laggard{{Consumer: 7, Name: "agent web", Why: why}},
		}}
	}
	guess := record("a", "it was given a certificate", false)
	own := record("b", "the proxy rejected the roots", true)
	for _, records := range [][]statusrecord.Record{
		{guess, own, record("c", "it was given a certificate", false)},
		{own, guess, record("c", "it was given a certificate", false)},
	} {
		gates := Gates(d, td, Evidence{StatusRecords: records, LeafTTL: time.Hour}, now)
		at := slices.IndexFunc(gates, func(g Gate) bool { return g.Name == GateConsumers })
		if at < 0 || len(gates[at].Waiting) != 1 || !strings.Contains(gates[at].Waiting[0], "the proxy rejected the roots") {
			t.Errorf("gates %+v; want one consumer, with the words of who is connected to it", gates)
		}
	}
}

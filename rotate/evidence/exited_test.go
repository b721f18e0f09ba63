package evidence_test

import (
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document/wait"
)

func TestAReasonHasTheCodeOnlyIfAllLaggingProgramsHaveExited(t *testing.T) {
	for _, c := range []struct {
		why       string
		connected []bool
		want      bool
	}{
		{"in any words", []bool{false}, true},
		{strings.Repeat("long ", 100), []bool{false, false}, true},
		{"not connected; says a running proxy", []bool{true}, false},
		{"not connected; its SVID expires", []bool{false, true}, false},
	} {
		withReplicas(t, func(w *replicaSet) {
			r := w.start("a")
			m := reportOf(testAgent{number: 1, generation: 0}, oldIssuer)
			for i, connected := range c.connected {
				m.Details = append(m.Details, &chanceryv1.ReportedConsumer{
					Name: "pid " + string(rune('1'+i)), Issuers: [][]byte{unhex(oldIssuer)}, Why: c.why, Connected: connected,
				})
			}
			r.report(r.openAgent(1), m)
			r.acknowledge(2, leaveOldIssuer)
			sleep(15 * time.Second)
			if e := r.expect("connected", consumerCounts{behind: 1, settled: 0}); (e.Sample[0].Cause() == wait.OnlyExited) != c.want {
				t.Errorf("%v: the status record has %+v", c.connected, e.Sample)
			}
		})
	}
}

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
		inWorld(t, func(w *world) {
			r := w.start("a")
			m := state(1, 0, i1)
			for i, connected := range c.connected {
				m.Details = append(m.Details, &chanceryv1.ReportedConsumer{
					Name: "pid " + string(rune('1'+i)), Issuers: [][]byte{unhex(i1)}, Why: c.why, Connected: connected,
				})
			}
			r.report(r.open(1), m)
			r.acknowledge(2, leaveOldIssuer)
			sleep(15 * time.Second)
			if e := r.expect("connected", 1, 0); (e.Sample[0].Cause() == wait.OnlyExited) != c.want {
				t.Errorf("%v: the status record has %+v", c.connected, e.Sample)
			}
		})
	}
}

package forecast

import (
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/internal/collect"
)

func TestOnlyEqualRowsAreMerged(t *testing.T) {
	of := func(process, workload, ends string, minutes int) Wait {
		return new(forecast).rowWait(&adminv1.Laggard{
			Consumer: 1, Process: process, Workload: workload, Ends: ends, Until: in(minutes), Why: process,
		})
	}
	all := Merge([]Wait{
		of("a", "job", wait.ByExpiry, 1), of("b", "job", wait.ByExpiry, 3), of("c", "job", wait.ByExpiry, 2),
		of("d", "job", "", 1), of("e", "job", "", 1), of("f", "web", wait.ByExpiry, 1),
		of("g", "", wait.ByExpiry, 1), of("h", "", wait.ByExpiry, 1),
	})
	want := []string{"job, b (and 2 more like it): b", "job, d: d", "job, e: e", "web, f: f", "g: g", "h: h"}
	if got := collect.Map(Merge(all), Wait.String); !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}

func TestARemedyHasOnlyPlainNames(t *testing.T) {
	for machine, want := range map[string]bool{"vm1": true, "a;b": false} {
		advice := new(forecast).rowWait(&adminv1.Laggard{Machine: machine}).Advice(now)
		if len(advice) != 1 || strings.Contains(advice[0], "`chancery why "+machine+"`") != want {
			t.Errorf("%s: %q", machine, advice)
		}
	}
}

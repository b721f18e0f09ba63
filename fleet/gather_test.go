package fleet

import (
	"fmt"
	"testing"

	"github.com/chancery-project/chancery/ca/document"
)

func TestOnlyALargeBusyFleetDelaysAWrite(t *testing.T) {
	for name, c := range map[string]struct {
		current, arrived, behind, absent int
		want                             bool
	}{
		"small":         {behind: gatherFrom - 1, absent: 50},
		"busy":          {current: 40, arrived: 40, behind: 20, want: true},
		"all have come": {current: 10, arrived: 90},
		"a few stuck":   {current: 90, behind: 10},
		"many absent":   {current: 50, absent: 50},
	} {
		s := newPeerTable()
		state := new(document.DomainState)
		add := func(n int, stored uint64, p peer) {
			for range n {
				cluster := fmt.Sprint(len(state.Downstream))
				state.Downstream = append(state.Downstream,
					document.DownstreamServer{Cluster: cluster, Changed: 7, Report: &document.Report{Applied: stored}})
				s.peers[key{cluster: cluster}] = &p
			}
		}
		add(c.current, 7, peer{streams: 1})
		add(c.arrived, 6, peer{streams: 1, received: &received{report: document.Report{Applied: 7}}})
		add(c.behind, 6, peer{streams: 1})
		add(c.absent, 6, peer{})
		if got := s.expectsReports(state); got != c.want {
			t.Errorf("%s: waits: %t", name, got)
		}
	}
}

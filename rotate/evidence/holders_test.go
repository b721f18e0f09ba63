package evidence_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/health/delivered"
	"github.com/chancery-project/chancery/rotate/evidence"
)

// holders describes each holder with the minutes until its leases expire.
func (r *replica) holders() string {
	var all []string
	r.Inventory.Holders(func(h *delivered.Holder) {
		line := string(h.Client)
		if h.Agent != nil {
			line = fmt.Sprintf("%s connected=%t unobserved=%d", h.Agent.Node, h.Connected, h.Unobserved)
		}
		for _, x := range h.Leases {
			left := time.Until(time.Unix(int64(x.Expires), 0)).Truncate(time.Hour / 6)
			line += fmt.Sprint(" ", max(0, left.Minutes()))
			if x.Fault != nil {
				line += " " + x.Fault.Name
			}
		}
		all = append(all, line)
	})
	slices.Sort(all)
	return strings.Join(all, "; ")
}

func (r *replica) expectHolders(when, want string) {
	r.t.Helper()
	if got := r.holders(); got != want {
		r.t.Errorf("%s: the holders are %q, want %q", when, got, want)
	}
}

func (r *replica) openNode(n int) *evidence.Stream {
	s := r.openAgent(n)
	s.From(evidence.Origin{Cluster: "east", Node: "n1", NodeAgent: true})
	return s
}

func TestHoldersOutlastExpiryAndRestarts(t *testing.T) {
	eachRestart(t, func(r *replica, restart func() *replica) {
		r.acknowledge(1, document.Goal{})
		proxy := sidecar(2)
		proxy.API = "linkerd"
		r.Recorder.ToClient(proxy, leaf(oldIssuer, 1, 35*time.Minute))
		m := reportOf(testAgent{number: 1, generation: 1}, oldIssuer)
		m.Workloads = &chanceryv1.WorkloadsState{Listed: []*chanceryv1.ReportedWorkload{
			{PodUid: "a", Name: "volume", Why: "no driver", Invalid: true},
			{PodUid: "b", Expires: time.Now().Add(55 * time.Minute).Unix()},
		}}
		r.report(r.openNode(1), m)
		r.expectHolders("at first", "linkerd 30; n1 connected=true unobserved=0 0 volume 50")
		sleep(2 * time.Second)

		r = restart()
		r.expectHolders("after a restart", "linkerd 30; n1 connected=false unobserved=0 0 volume 50")
		r.acknowledge(1, document.Goal{})
		sleep(3 * time.Hour)
		const expired = "linkerd 0; n1 connected=false unobserved=0 0 volume 0"
		r.expectHolders("after the expiry", expired)
		if _, tracked := r.Goal(); tracked != 0 {
			r.t.Errorf("gates count %d consumers", tracked)
		}
		r = restart()
		r.expectHolders("after another restart", expired)

		// The node's agent returns with a new table.
		r.Recorder.ToClient(proxy, leaf(oldIssuer, 1, 25*time.Minute))
		m = reportOf(testAgent{number: 3, generation: 1}, oldIssuer)
		m.Workloads = new(chanceryv1.WorkloadsState)
		s := r.openNode(3)
		r.report(s, m)
		r.expectHolders("after the repair", "linkerd 20; n1 connected=true unobserved=0")
		s.Close()
		r.Inventory.ForgetHolders(func(*delivered.Holder) bool { return true })
		r.expectHolders("after its node has gone", "linkerd 20")
	})
}

func TestHoldersOfOversizedReports(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a")
		m := reportOf(testAgent{number: 1, generation: 1}, oldIssuer)
		long := &chanceryv1.ReportedWorkload{Name: strings.Repeat("n", 1e4), Why: strings.Repeat("w", 1e4)}
		m.Workloads = &chanceryv1.WorkloadsState{Listed: slices.Repeat([]*chanceryv1.ReportedWorkload{long}, 5000)}
		r.report(r.openAgent(2), m)
		r.Inventory.Holders(func(h *delivered.Holder) {
			size := 0
			for _, x := range h.Leases {
				size += len(x.Fault.Name) + len(x.Fault.Why)
			}
			if size > 2500 || len(h.Leases) != 50 || h.Omitted != 4950 {
				t.Errorf("a sidecar takes %d bytes in %d leases, and omits %d", size, len(h.Leases), h.Omitted)
			}
		})
	})
}

package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// TestUrgentRotations uses the default lifetime of an hour, so it times out if any gate waits for an expiry.
func TestUrgentRotations(t *testing.T) {
	t.Parallel()
	const limit = 4 * time.Minute
	r := startRing(t, ringConfig{Nodes: 2, Servers: 2, Also: otherDomain, TTL: time.Hour})
	first := r.steal()
	id := r.migrates(otherDomain, "--share", "0", "--namespace", r.nodes[1].pod.Namespace)
	r.reaches(id, document.PhaseIssue, limit)
	// New workloads get the new trust domain as soon as their server has adopted the phase.
	var late *Agent
	started := 0
	Eventually(t, waitTimeout, "a new workload is in the new trust domain", func() error {
		wait(t.Context(), 2*time.Second)
		started++
		_, late = r.member(r.nodes[1].pod.Namespace, fmt.Sprint("late-", started))
		late.WaitLog(t, waitTimeout, "identity renewed")
		if out, _, err := Run(t, "", "svid", "fetch", "--socket", late.Socket); !strings.HasPrefix(out, "spiffe://"+otherDomain) {
			return fmt.Errorf("%v: %s", err, out)
		}
		return nil
	})
	hasDomain := func(domain string) {
		Eventually(t, limit, "an SVID of "+domain, func() error {
			if out, _, err := Run(t, "", "svid", "fetch", "--socket", late.Socket); !strings.Contains(out, "spiffe://"+domain+"/ns/") {
				return fmt.Errorf("%v: %s", err, out)
			}
			return nil
		})
	}
	hasDomain(otherDomain)
	r.ends(r.begin("--root", "--reason", "compromised"), "done", limit)
	r.replaced(first, r.authorities())
	hasDomain(trustDomain)

	second := r.steal()
	r.ends(r.begin("--root", "--now"), "done", limit)
	r.replaced(second, r.authorities())

	// An absent agent whose key was saved holds a rotation until its deadline, which must cost the others nothing.
	third := r.steal()
	MustRun(t, "svid", "fetch", "--socket", late.Socket, "--write", t.TempDir())
	late.Kill()
	past := r.ends(r.begin("--root", "--reason", "compromised", "--deadline", "1s"), "done", limit)
	if len(past.Overrides) == 0 {
		t.Error("the deadline skipped no gate")
	}
	r.replaced(third, r.authorities())
	r.noneLost()
}

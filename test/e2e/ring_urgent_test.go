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
	// A workload that starts now has an SVID of the new trust domain.
	_, late := r.member(r.nodes[1].pod.Namespace, "late")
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
	r.noneLost()
}

package revocation

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
)

// A replica is lost with its log and its status record. The survivor never had its profile.
func TestALostLogMattersUntilItsCertificatesExpire(t *testing.T) {
	const day = 24 * time.Hour
	for name, c := range map[string]struct {
		maxTTLs []time.Duration // of each of its starts
		want    time.Duration
	}{
		"the default":       {[]time.Duration{day}, day},
		"a longer lifetime": {[]time.Duration{day, 2 * day}, 2 * day},
		"since lowered":     {[]time.Duration{2 * day, 36 * time.Hour, day}, 2 * day},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFleet(t, "a")
				a := f.replicas["a"]
				for _, ttl := range c.maxTTLs {
					f.ca.Profiles = []*ca.Profile{must(ca.NewProfile("workload", ca.ProfileConfig{MaxTTL: ttl.String()}))}
					f.open("b").end()
				}
				a.authority.Refresh(t.Context())
				if err := a.authority.Forget(t.Context(), "test", "b"); err != nil {
					t.Fatal(err)
				}
				must(a.revoke(document.Predicate{SPIFFEID: web}))
				missingAfter := func(d time.Duration) string {
					time.Sleep(d)
					if err := a.manager.Refresh(t.Context()); err != nil {
						t.Fatal(err)
					}
					return strings.Join(append(a.manager.State().MissingLogs, unseenLogs(a.manager.peers.config)...), "; ")
				}
				if got := missingAfter(c.want); !strings.Contains(got, "replica b") || !strings.Contains(got, "valid until") {
					t.Errorf("while a certificate may be valid: %q", got)
				}
				if got := missingAfter(time.Hour); got != "" {
					t.Errorf("after the last has expired: %q", got)
				}
			})
		})
	}
}

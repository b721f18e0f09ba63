package hub

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
)

func TestFallbacksThatAgentsReport(t *testing.T) {
	h, connect := start(t)
	s := connect("spiffe://td/ns/foo/sa/web")
	report := func(withheld, others int, lines ...string) {
		t.Helper()
		send(t, s, &chanceryv1.SyncRequest{NotEnforcing: lines})
		until(t, "the fallbacks are listed", func() bool {
			a, b := h.Fallbacks()
			return len(a) == withheld && len(b) == others
		})
	}
	// The texts are literal, because agents of other releases send them.
	report(1, 0, "CRLs are withheld from its proxies, which would otherwise reject peers that are not revoked: no CRL")
	report(0, 0, "1 Workload API stream: the client may ignore the CRLs that it receives, as go-spiffe does")
	report(1, 0, "CRLs are not served to pod foo/a: no CRL", "CRLs are not served to pod foo/b: no CRL")
	report(0, 1, syncwire.NoticeFallback+"it keeps the previous federated bundles")
	report(0, 2, "the proxy of foo/a is refused: Envoy 1.36 is too old", "the proxy of foo/b keeps revoked peers")
}

func TestUnacknowledgedJWTKeysAreAFallback(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := New(Config{})
		agent := h.JWT.open(new(stream), func() {})
		agent.Subscribe(&chanceryv1.SyncRequest{JwtVersion: 1})
		if err := h.JWT.PublishJWT(JWTUpdate{Bundles: new(chanceryv1.SignedJWTBundles), Version: 2, Since: 2}); err != nil {
			t.Fatal(err)
		}
		agent.Parts()
		expect := func(when string, want int) {
			t.Helper()
			if _, others := h.Fallbacks(); len(others) != want {
				t.Errorf("%s: %q", when, others)
			}
		}
		expect("at once", 0)
		time.Sleep(jwtGrace)
		expect("after the grace period", 1)
		agent.Subscribe(&chanceryv1.SyncRequest{JwtVersion: 2})
		expect("after the acknowledgment", 0)
	})
}

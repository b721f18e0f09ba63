package ads_test

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
	"github.com/chancery-project/chancery/trust/tlsprobe"
)

// The pod client stands for the node agent. The program's certificate is for own.example, the proxy's for web.example.
func TestAProbeReachesTheProgramBehindItsProxy(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		ip := netip.MustParseAddr(webIP)
		own := w.web.identity
		must(t, w.web.inside(func() error {
			return capture.Apply([]netip.Addr{netip.MustParseAddr("192.0.2.99")}, capture.Exclusions{})
		}))
		put(w.table, webService(true))
		w.web.startEnvoy(ads.Proxy{IPs: []netip.Addr{ip}})
		w.web.awaitReady()
		expect := func(port uint16, proxied bool, client *trust.Identity, want string) {
			t.Helper()
			e := tlsprobe.Endpoint{Protocol: tlsprobe.TLS, Address: netip.AddrPortFrom(ip, port)}
			if proxied {
				e.ThroughProxy = own.TLSCertificate()
			}
			w.web.expect("the probe", want, func() string {
				var r tlsprobe.Result
				if err := w.client.inside(func() error {
					r = e.Try(t.Context(), client.Chain, client.Key)
					return r.Err
				}); err != nil {
					return strings.Split(err.Error(), ",")[0]
				}
				return strings.TrimSpace(r.Served[0].DNSNames[0] + " " + r.Refusal())
			})
		}
		const unreachable = "no TLS listener answers through the pod's proxy"
		const refused = `own.example TLS alert "unknown certificate authority"`
		stranger := issue(pkitest.New(t, "other", nil), "web")
		w.web.enforce(policy.PeerModes{Mode: policy.Disable})
		expect(tlsPort, false, stranger, refused)
		w.web.enforce(policy.PeerModes{Mode: policy.Permissive})
		expect(tlsPort, true, stranger, refused)
		w.web.enforce(policy.PeerModes{Mode: policy.Strict})
		expect(httpPort, false, own, "web.example") // a direct probe would test the proxy
		expect(httpPort, true, own, unreachable)
		expect(tlsPort, true, own, "own.example")
		expect(tlsPort, true, stranger, refused)
		w.web.enforce(policy.PeerModes{Mode: policy.Strict}, allowOnly("client"))
		expect(tlsPort, true, stranger, unreachable)
	})
}

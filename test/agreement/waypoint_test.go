package agreement_test

import (
	"errors"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	bootstrapv3 "github.com/envoyproxy/go-control-plane/envoy/config/bootstrap/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/policytest"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// TestInvariant9Waypoint checks that a real Envoy that identifies callers by ztunnel's PROXY header agrees with Decide,
// and denies every caller without an identity.
func TestInvariant9Waypoint(t *testing.T) {
	process.EachEnvoy(t, func(t *testing.T, tool string) {
		path := process.Tool(t, tool)
		b := newTestbed(t)
		b.asZtunnel = true
		config := &bootstrapv3.Bootstrap{StaticResources: b.static(t)}
		var all []policytest.Case
		for _, c := range slices.Concat(casesFor(t, tool, policy.HTTP), casesFor(t, tool, policy.TCP)) {
			c = behindZtunnel(c)
			all = append(all, c)
			config.StaticResources.Listeners = append(config.StaticResources.Listeners, b.waypointListeners(t, c)...)
		}
		b.start(t, path, config)
		agreed := map[policy.Outcome]int{}
		for i, answers := range b.askAll(all) {
			e := pkitest.Must(policy.NewEffective(all[i].Set))
			for j, q := range all[i].Queries {
				want := policy.Denied
				if !q.Peer.ID.IsZero() {
					want = decided(e, q)
					agreed[want]++
				}
				if got := answers[j]; got.err != nil || got.outcome != want {
					t.Fatalf("%s, seed %d: got %s (%v), want %s, for\n%s\nof\n%s", all[i].Name, policytest.Seed(t),
						got.outcome, got.err, want, q, withoutKeys(pkitest.Must(policytest.YAML(all[i].Set))))
				}
			}
		}
		if t.Log("callers with an identity:", agreed); min(agreed[policy.Allowed], agreed[policy.Denied]) < 500 {
			t.Error("too few pairs")
		}
	})
}

// behindZtunnel removes from a case what ztunnel enforces itself, or does not pass on.
func behindZtunnel(c policytest.Case) policytest.Case {
	c.Set = new(*c.Set)
	c.Set.Peer = policy.PeerModes{Mode: policy.Permissive}
	c.Queries = slices.DeleteFunc(slices.Clone(c.Queries), func(q policytest.Query) bool {
		return q.PlainTLS || (q.Request == nil && q.Peer.Remote.IsValid())
	})
	for i := range c.Queries {
		c.Queries[i].Peer.ServerName = ""
	}
	return c
}

// waypointListeners is like listeners, with a waypoint's filters in place of TLS and a sidecar's filters.
func (b *testbed) waypointListeners(t *testing.T, c policytest.Case) []*listenerv3.Listener {
	protocol := envoy.ProtocolTCP
	if len(c.Queries) > 0 && c.Queries[0].Request != nil {
		protocol = envoy.ProtocolHTTP
	}
	compiled := pkitest.Must(envoy.Compile(pkitest.Must(policy.NewEffective(c.Set)), envoy.Options{BehindZtunnel: true}))
	header, identify := envoy.WaypointFilters()
	all := b.listeners(t, c, protocol)
	for _, l := range all {
		filters := l.FilterChains[0].Filters
		last := filters[len(filters)-1]
		filters = slices.Concat(identify, compiled.TCP)
		if m := new(hcmv3.HttpConnectionManager); last.GetTypedConfig().UnmarshalTo(m) == nil {
			m.HttpFilters = slices.Replace(m.HttpFilters, 1, len(m.HttpFilters)-1, compiled.HTTP...)
			last.ConfigType = &listenerv3.Filter_TypedConfig{TypedConfig: pack(t, m)}
			filters = slices.Clone(identify)
		}
		l.ListenerFilters = []*listenerv3.ListenerFilter{header}
		l.FilterChains = []*listenerv3.FilterChain{{Filters: append(filters, last)}}
	}
	return all
}

// dialAsZtunnel connects from an address that is not the caller's.
func dialAsZtunnel(q policytest.Query) (net.Conn, error) {
	d := net.Dialer{Timeout: waitTimeout, LocalAddr: net.TCPAddrFromAddrPort(netip.MustParseAddrPort("127.0.0.1:0"))}
	c, err := d.Dial("tcp", q.Destination.String())
	if err != nil {
		return nil, err
	}
	_, err = c.Write(process.ZtunnelHeader(q.Peer.Source, q.Destination, q.Peer.ID.String()))
	return c, errors.Join(err, c.SetDeadline(time.Now().Add(waitTimeout)))
}

package agreement_test

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"

	bootstrapv3 "github.com/envoyproxy/go-control-plane/envoy/config/bootstrap/v3"
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/policytest"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// A real Envoy, as a sidecar and as a gateway, decides each spelling as Decide does. Whatever it lets through, neither
// nginx nor Flask reads as a restricted call. The client speaks HTTP/2, which can carry a method in any case.
func TestNoSpellingReachesAnApplication(t *testing.T) {
	binary := process.Tool(t, "envoy")
	b := newTestbed(t)
	config := &bootstrapv3.Bootstrap{StaticResources: b.static(t)}
	for name, at := range startApplications(t) {
		config.StaticResources.Clusters = append(config.StaticResources.Clusters, clusterLike(config, name, at))
	}
	r := rand.New(rand.NewPCG(uint64(policytest.Seed(t)), 0))
	all := make([]restriction, map[bool]int{false: 64, true: 800}[process.Full()])
	for n := range all {
		all[n] = newRestriction(r, n)
		config.StaticResources.Listeners = append(config.StaticResources.Listeners, applicationListener(t, all[n], n))
	}
	b.start(t, binary, config)
	h2 := &http.Transport{Protocols: new(http.Protocols)}
	h2.Protocols.SetUnencryptedHTTP2(true)
	defer h2.CloseIdleConnections()
	seen := map[string]int{}
	for n, x := range all {
		for range 24 {
			c := anyCall(r)
			spelling := c.spelled(r)
			application := oneOf(r, "nginx", "flask")
			restricted, read := send(t, h2, config.StaticResources.Listeners[n].GetName(), application, spelling)
			switch want := x.check(t, c, spelling); {
			case restricted != want:
				t.Fatalf("seed %d: Envoy restricts %q: %t, and Decide: %t, for %s",
					policytest.Seed(t), spelling, restricted, want, x)
			case restricted:
				seen[string(x.action)]++
			case x.covers(read):
				t.Fatalf("seed %d: %s reads %q as %q, behind %s", policytest.Seed(t), application, spelling, read, x)
			case read == c && spelling != c:
				seen[application]++ // which shows that the spellings are real
			}
		}
	}
	t.Log("restricted, or read as the usual spelling:", seen)
	for _, name := range []string{"DENY", "CUSTOM", "AUDIT", "ALLOW", "nginx", "flask"} {
		if seen[name] < 40 {
			t.Errorf("too few requests for %s", name)
		}
	}
}

// startApplications starts nginx and Flask, which answer with the call as they have read it.
func startApplications(t *testing.T) map[string]string {
	at := map[string]string{"nginx": process.FreeAddr(t), "flask": process.FreeAddr(t)}
	dir := t.TempDir()
	config := filepath.Join(dir, "nginx.conf")
	err := os.WriteFile(config, fmt.Appendf(nil, `daemon off; master_process off; pid nginx.pid; events {}
		http {
			access_log off; client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .;
			scgi_temp_path .;
			server { listen %s; return 200 "$request_method $host $uri"; }
		}`, at["nginx"]), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []process.Config{
		{Name: "nginx", Path: process.Tool(t, "nginx"), Args: []string{"-p", dir, "-c", config, "-e", "stderr"}},
		{Name: "flask", Path: process.Tool(t, "py-flask"), Args: []string{"testdata/app.py", at["flask"]}},
	} {
		process.Start(t, c).WaitHTTP(t, process.Timeout, "http://"+at[c.Name]+"/")
	}
	return at
}

// clusterLike returns a cluster for HTTP/1.1 with the other settings of the configuration's first.
func clusterLike(config *bootstrapv3.Bootstrap, name, at string) *clusterv3.Cluster {
	c := proto.CloneOf(config.StaticResources.Clusters[0])
	c.Name = name
	c.TypedExtensionProtocolOptions = nil
	c.LoadAssignment.ClusterName = name
	c.LoadAssignment.Endpoints[0].LbEndpoints[0].GetEndpoint().Address = address(netip.MustParseAddrPort(at))
	return c
}

// applicationListener returns the listener of a restriction. It forwards a request to the application that the header
// x-application names, and says in the header x-audited whether an AUDIT policy has matched.
func applicationListener(t *testing.T, x restriction, n int) *listenerv3.Listener {
	at := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 77, byte(n / 250), byte(1 + n%250)}), policytest.Ports[0])
	l, _, err := envoy.Listener(x.Effective, envoy.ListenerOptions{
		Name: at.String(), Address: at, Protocol: envoy.ProtocolHTTP, Upstream: "workload",
	})
	if err != nil {
		t.Fatal(err)
	}
	f := l.FilterChains[0].Filters[0]
	m := pkitest.Must(f.GetTypedConfig().UnmarshalNew()).(*hcmv3.HttpConnectionManager)
	host := m.GetRouteConfig().VirtualHosts[0]
	host.Routes[0].GetRoute().ClusterSpecifier = &routev3.RouteAction_ClusterHeader{ClusterHeader: "x-application"}
	host.ResponseHeadersToAdd = []*corev3.HeaderValueOption{{Header: &corev3.HeaderValue{
		Key: "x-audited", Value: "%DYNAMIC_METADATA(envoy.common:access_log_hint)%",
	}}}
	f.ConfigType = &listenerv3.Filter_TypedConfig{TypedConfig: pack(t, m)}
	return l
}

// send reports whether the proxy denies or audits a call. read is the call in the usual spelling of what the
// application has read, or zero if that has refused it.
func send(t *testing.T, h2 *http.Transport, proxy, application string, c call) (restricted bool, read call) {
	t.Helper()
	response, err := h2.RoundTrip(&http.Request{
		Method: c[0], Host: c[1], URL: pkitest.Must(url.Parse("http://" + proxy + c[2])),
		Header: http.Header{"X-Application": {application}},
	})
	if err != nil {
		t.Fatalf("%q: %v", c, err)
	}
	defer response.Body.Close()
	body := string(pkitest.Must(io.ReadAll(response.Body)))
	switch {
	case response.StatusCode == http.StatusForbidden, response.Header.Get("x-audited") == "true":
		return true, call{}
	case response.StatusCode == http.StatusBadRequest && response.Header.Get("x-envoy-upstream-service-time") != "":
		return false, call{}
	case response.StatusCode != http.StatusOK:
		t.Fatalf("%q at %s: %s: %s", c, application, response.Status, body)
	}
	read = call(strings.SplitN(body, " ", len(read)))
	name, _, _ := strings.Cut(strings.ToLower(read[1]), ":")
	return false, call{read[0], strings.TrimSuffix(name, "."), path.Clean(read[2])}
}

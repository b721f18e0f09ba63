package control

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/diagnose/why"
	"github.com/chancery-project/chancery/mesh/callpath"
	"github.com/chancery-project/chancery/mesh/global"
	"github.com/chancery-project/chancery/mesh/meshsync"
	"github.com/chancery-project/chancery/mesh/meshwhy"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// startEast runs the cluster east from a file. Its tests stand in for the stream from the peer west.
func startEast(t *testing.T) (m *fileMesh, east, west *global.Source) {
	m = &fileMesh{T: t, file: filepath.Join(t.TempDir(), "mesh.yaml")}
	if err := os.WriteFile(m.file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	m.Controller, m.policies = startMesh(t, Config{Files: []string{m.file}, Global: &GlobalConfig{[]GlobalCluster{
		{Name: "east", PodRanges: []string{"10.1.0.0/16"}},
		{Name: "west", PodRanges: []string{"10.2.0.0/16", "fd02::/64"}, Server: "west.test:8443"},
	}}}, clusters.Config{Name: "east", Kubeconfig: "unused"})
	m.policies.Ready("test")
	return m, m.Global()[0], m.Global()[1]
}

func exportAt(account string, targets ...string) *global.Export {
	x := &global.Export{Accounts: []string{account}}
	for _, target := range targets {
		x.Endpoints = append(x.Endpoints, global.Endpoint{Port: 80, Target: netip.MustParseAddrPort(target)})
	}
	return x
}

// labeled makes the Service cart of a manifest global.
func labeled(manifest string) string {
	return strings.Replace(manifest, "{name: cart, namespace: shop}",
		`{name: cart, namespace: shop, labels: {istio.io/global: "true"}}`, 1)
}

func (m *fileMesh) remoteOfCart() (all []string) {
	synctest.Wait()
	r, _ := m.table().Get("shop/cart")
	for _, e := range r.Destination.Ports[0].Remote {
		all = append(all, e.Address)
	}
	return all
}

const readyCart = "{addresses: [10.1.0.2], targetRef: {kind: Pod, name: new}}"

func TestOnlyAGlobalServiceCrossesClusters(t *testing.T) {
	cart := cartWith("http", readyCart)
	withSpec := func(spec string) string { return strings.Replace(labeled(cart), "clusterIP: 10.96.0.7", spec, 1) }
	const squatter = `{apiVersion: v1, kind: Pod, metadata: {name: a, namespace: bank}, status: {podIP: 10.2.0.1},
 spec: {containers: [{name: a, image: a}]}}`
	for name, x := range map[string]struct {
		objects, policies string
		exported, remote  int
		status            string
	}{
		"local":      {objects: cart},
		"global":     {objects: labeled(cart), exported: 1, remote: 1},
		"no pod":     {objects: labeled(cartWith("http", "")), remote: 1},
		"unready":    {objects: labeled(cartService) + cartPod, remote: 1, status: "endpoints without mutual TLS"},
		"headless":   {objects: withSpec("clusterIP: None"), status: "global, but headless"},
		"node-local": {objects: withSpec("clusterIP: 10.96.0.7, internalTrafficPolicy: Local"), status: "stays in its cluster"},
		"other port": {objects: strings.Replace(labeled(cart), "port: 80,", "port: 81,", 1), exported: 1},
		"DISABLE": {objects: labeled(cart), policies: istioPolicy("PeerAuthentication", "off", "{mtls: {mode: DISABLE}}"),
			remote: 1, status: "endpoints without mutual TLS"},
		"a local pod's address": {objects: labeled(cart) + squatter, exported: 1,
			status: "cluster east has a pod or Service at 10.2.0.1, in the podRanges of cluster west"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m, east, west := startEast(t)
				west.Update(global.Exports{
					"shop/cart": exportAt("other", "10.2.0.1:8080", "[fd02::1]:8080"), "shop/absent": exportAt("a", "10.2.0.2:80"),
				}, true)
				m.write(labeled(cart)) // so that each case must also undo something
				m.setPolicies(x.policies)
				m.write(x.objects)
				exported := 0
				for _, export := range east.All() {
					exported += len(export.Endpoints)
				}
				if remote := m.remoteOfCart(); len(remote) != x.remote || exported != x.exported || m.table().Has("shop/absent") {
					t.Errorf("it exports %d endpoints, and has the remote ones %q", exported, remote)
				}
				r, _ := m.table().Get("shop/cart")
				if named := slices.Contains(r.Destination.Identities, "spiffe://cluster.local/ns/shop/sa/other"); (x.remote > 0 && !named) ||
					(name == "local" && named) {
					t.Errorf("its identities are %q", r.Destination.Identities)
				}
				status := pkitest.Must(m.Status.GetMeshStatus(t.Context(), &chanceryv1.GetMeshStatusRequest{}))
				problems := strings.Join(slices.Concat(status.Warnings, status.SourceErrors), "\n")
				if !strings.Contains(problems, x.status) || (x.status == "" && problems != "") {
					t.Errorf("the problems are %q, want %q", problems, x.status)
				}
				if int(status.RemoteEndpoints) != x.remote || status.GlobalClusters[1].Endpoints != 3 {
					t.Errorf("the status is %v", status)
				}
			})
		})
	}
}

func TestAClusterPassesOnNothingRemote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, east, west := startEast(t)
		m.write(labeled(cartWith("http", readyCart)))
		for _, address := range []string{"10.2.0.1", "10.2.0.2"} {
			west.Update(global.Exports{"shop/cart": exportAt("other", address+":8080")}, false)
			if got := m.remoteOfCart(); !slices.Equal(got, []string{address}) { // no time has passed
				t.Errorf("the remote endpoints are %q, not %s", got, address)
			}
		}
		if got := fmt.Sprint(east.All()["shop/cart"]); got != "&{[cart] [{80 10.1.0.2:8080}]}" {
			t.Errorf("east exports %s", got)
		}
	})
}

func TestRemoteEndpointsNeverCloseAService(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, _, west := startEast(t)
		ports := ""
		for i := range 900 {
			ports += fmt.Sprintf("{name: tcp-%d, port: %[1]d}, ", 1000+i)
		}
		m.write(strings.Replace(labeled(cartWith("http", readyCart)), "targetPort: 8080}", "targetPort: 8080}, "+ports, 1))
		before, _ := m.table().encoded.Get("shop/cart")
		x := exportAt("a", "10.2.0.1:8080")
		for i := range global.MaxAccounts - 1 {
			x.Accounts = append(x.Accounts, fmt.Sprint(strings.Repeat("a", 240), i))
		}
		west.Update(global.Exports{"shop/cart": x}, false)
		synctest.Wait()
		if after, _ := m.table().encoded.Get("shop/cart"); string(after) != string(before) {
			t.Errorf("the destination has changed from %d to %d bytes", len(before), len(after))
		}
		if all := fmt.Sprint(m.Findings.warnings()); !strings.Contains(all, "room for 0 of the 1 endpoints in cluster west") {
			t.Errorf("the warnings are %s", all)
		}
	})
}

func TestCallsToOtherClustersAreExplained(t *testing.T) {
	empty := cartWith("http", "")
	for _, x := range []struct {
		from, objects string
		verdict       why.Verdict
		want          string
	}{
		{"web", labeled(cartWith("http", readyCart)), why.Healthy, "if those fail, the client uses mesh mTLS to 1 endpoint in cluster west"},
		{"web", labeled(empty), why.Incomplete, "1 endpoint in cluster west, such as 10.2.0.1:8080"},
		{"web", empty, why.Unhealthy, "the service is local here, so the client does not use its endpoints in west"},
		{"bare", labeled(empty), why.Unhealthy, "only an injected proxy uses the endpoints in west"},
		{"web", labeled(empty) + destinationRuleYAML("shop", "host: cart, trafficPolicy: {tls: {mode: DISABLE}}"),
			why.Unhealthy, "a DestinationRule replaces mesh mTLS"},
	} {
		synctest.Test(t, func(t *testing.T) {
			m, _, west := startEast(t)
			west.Update(global.Exports{"shop/cart": exportAt("other", "10.2.0.1:8080")}, true)
			m.write(x.objects)
			ends := &adminv1.DescribeCallRequest{PodNamespace: "shop", Pod: x.from, ServiceNamespace: "shop", Service: "cart"}
			traffic := m.Traffic(func(w policy.Workload) meshsync.PolicySubscription {
				return m.policies.Subscribe(w)
			}, nil)
			var facts callpath.Facts
			if err := json.Unmarshal(pkitest.Must(traffic.DescribeCall(t.Context(), ends)).Facts, &facts); err != nil {
				t.Fatal(err)
			}
			r := meshwhy.DiagnoseCall(meshwhy.Call{Ends: ends, Request: policy.Request{Method: "GET", Path: "/"}}, &facts)
			if r.Verdict != x.verdict || !strings.Contains(fmt.Sprint(r), x.want) {
				t.Errorf("want %s with %q, got %v", x.verdict, x.want, r)
			}
		})
	}
}

func TestGlobalConfigIsChecked(t *testing.T) {
	own := GlobalCluster{Name: "east", PodRanges: []string{"10.1.0.0/16"}}
	for want, entries := range map[string][]GlobalCluster{
		"[1].name: is missing or listed twice":   {own, own},
		"[0].podRanges: is missing":              {{Name: "east"}},
		`"10.1.0.1/16" is not a network`:         {{Name: "east", PodRanges: []string{"10.1.0.1/16"}}},
		`this CA does not serve cluster "north"`: {own, {Name: "north", PodRanges: own.PodRanges, Server: "north"}},
		"lists none of this CA's clusters":       {{Name: "north", PodRanges: own.PodRanges, Server: "north:8443"}},
		"into different networks":                {own, {Name: "west", PodRanges: own.PodRanges}},
		"has 65 entries":                         make([]GlobalCluster, 65),
	} {
		s := &Settings{config: Config{
			Clusters: []ClusterConfig{{Name: "east"}, {Name: "west", Network: "b"}}, Global: &GlobalConfig{entries},
		}}
		if err := s.ParseGlobal("", nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q, got %v", want, err)
		}
	}

	// With the chart's defaults, a cluster has the same local name as the parent's.
	s := &Settings{config: Config{Clusters: []ClusterConfig{{Name: "Kubernetes"}}, Global: &GlobalConfig{[]GlobalCluster{
		{Name: "Kubernetes", PodRanges: []string{"10.0.0.0/16"}, Server: "parent:8443"}, own,
	}}}}
	if err := s.ParseGlobal("east", nil); err != nil || !slices.Equal(s.GlobalNames(), []string{"east"}) {
		t.Errorf("its own clusters are %q: %v", s.GlobalNames(), err)
	}
}

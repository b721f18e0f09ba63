package wds

import (
	"cmp"
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"

	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// mesh has the clusters c1 and c2 on one network, and c3 on another. Tests look at the view of c1.
type mesh struct {
	*testing.T
	*Server
	clock int
}

func inMesh(t *testing.T, name string, test func(*mesh)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			scopes, _, _ := NewScopes(nil)
			r := registry.New([]string{"c1", "c2", "c3"}, Gateways)
			for _, cluster := range r.Clusters() {
				for _, kind := range r.Kinds() {
					r.Replace(cluster, kind, nil)
				}
			}
			m := &mesh{T: t, Server: New(Config{
				Registry: r, ClusterDomain: "cluster.local", TrustDomain: func() string { return "td" }, Scopes: scopes,
				Networks: map[string]string{"c1": "n1", "c2": "n1", "c3": "n2"}, Logger: slog.New(slog.DiscardHandler),
			})}
			defer m.Close()
			m.pod("c1/shop/client", "10.1.0.1", "")
			m.pod("c1/bank/client", "10.1.0.2", "")
			test(m)
		})
	})
}

func keyAt(kind *registry.Kind, path string) registry.Key {
	parts := strings.Split(path, "/")
	return registry.Key{Cluster: parts[0], Kind: kind, Name: registry.Name{Namespace: parts[1], Name: parts[2]}}
}

// put adds an object at CLUSTER/NAMESPACE/NAME, which is newer than all others. Labels and body are YAML entries.
func (m *mesh) put(kind *registry.Kind, path, labels, body string) {
	key := keyAt(kind, path)
	m.clock++
	redirection := map[bool]string{true: "enabled", false: "none"}[kind == registry.Pods]
	data := pkitest.Must(yaml.YAMLToJSON(fmt.Appendf(nil, `{metadata: {name: %s, labels: {%s},
		annotations: {ambient.istio.io/redirection: %s}, creationTimestamp: "%d-01-01T00:00:00Z"}, %s}`,
		key.Name.Name, labels, redirection, 2000+m.clock, body)))
	m.config.Registry.Put(registry.Decode(key.Cluster, kind, data, key.Namespace))
}

func (m *mesh) pod(path, ip, labels string) {
	m.put(registry.Pods, path, labels, fmt.Sprintf(
		`spec: {nodeName: node}, status: {podIP: %s, conditions: [{type: Ready, status: "True"}]}`, ip))
}

// service adds a Service and its pod, which have the same name and the addresses 10.96.0.N and 10.2.0.N.
func (m *mesh) service(path string, n int, labels, spec string) {
	const ports = "ports: [{name: a, port: 80}, {name: b, port: 15008}]"
	name := keyAt(nil, path).Name.Name
	m.pod(path, fmt.Sprint("10.2.0.", n), "")
	m.put(registry.Services, path, labels, fmt.Sprintf("spec: {clusterIP: 10.96.0.%d, %s, %s}", n, ports, spec))
	m.put(registry.Slices, path, "kubernetes.io/service-name: "+name,
		fmt.Sprintf("%s, endpoints: [{addresses: [10.2.0.%d], targetRef: {kind: Pod, name: %s}}]", ports, n, name))
}

const (
	hbone       = "spec: {listeners: [{protocol: HBONE}]}"
	useWaypoint = "istio.io/use-waypoint: wp"
	global      = `istio.io/global: "true"`
)

func (m *mesh) waypoint(path string, n int, purpose string) {
	m.service(path, n, global, "trafficDistribution: PreferClose")
	m.put(Gateways, path, "istio.io/waypoint-for: "+purpose, hbone)
}

// expect checks where the connections of a namespace's client go: to workloads, "error" or "passthrough".
func (m *mesh) expect(namespace, ip, want string) {
	m.Helper()
	synctest.Wait()
	state := pkitest.Must(m.Published(m.Context(), "c1"))
	result := state.Route(state.Workloads["c1//Pod/"+namespace+"/client"], netip.MustParseAddrPort(ip+":80"))
	var got []string
	for _, h := range result.Hops {
		if h.Error != "" {
			got = append(got, "error")
		} else {
			got = append(got, cmp.Or(strings.Replace(h.Workload.GetUid(), "//Pod", "", 1), "passthrough"))
		}
	}
	if strings.Join(got, " ") != want {
		m.Errorf("from %s to %s: %v, want %s\n%s", namespace, ip, got, want, strings.Join(result.Steps, "\n"))
	}
}

// warns checks that a warning contains a text or, with "", that there is none.
func (m *mesh) warns(text string) {
	m.Helper()
	synctest.Wait()
	all := strings.Join(pkitest.Must(m.Warnings(m.Context())), "\n")
	if !strings.Contains(all, text) || (text == "" && all != "") {
		m.Errorf("warnings:\n%s\nwant %q", all, text)
	}
}

type fixedSet struct{ set *policy.Set }

func (f fixedSet) Set() (*policy.Set, uint64, <-chan struct{}) { return f.set, 1, nil }
func (fixedSet) Close()                                        {}

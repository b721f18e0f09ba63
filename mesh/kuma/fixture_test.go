package kuma

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
)

// The fixture. In tags, S stands for kuma.io/service and P for kuma.io/protocol.
var (
	httpbin    = es("httpbin", "S: httpbin, P: http")
	dataplanes = dp("web", "S: web, version: v1, team: front") + dp("backend", "S: backend")
	web        = client("default", "web")
	backend    = client("default", "backend")
	egress     = &mesh.Egress{Namespace: "kuma-system", ServiceAccount: "egress", Port: 10002, Endpoints: []mesh.Endpoint{
		{Address: "10.1.0.1", Port: 10002, Cluster: "z1"}, {Address: "10.2.0.1", Port: 10002, Cluster: "z2"},
	}}
)

func client(namespace, account string, labels ...string) mesh.Client {
	c := mesh.Client{Cluster: "z1", Namespace: namespace, ServiceAccount: account, Labels: map[string]string{}}
	for pair := range slices.Chunk(labels, 2) {
		c.Labels[pair[0]] = pair[1]
	}
	return c
}

// list formats each part of a text that is separated by |.
func list(format, text string) string {
	var all []string
	for part := range strings.SplitSeq(strings.NewReplacer("S:", serviceTag+":", "P:", protocolTag+":", "*",
		`"*"`).Replace(text), "|") {
		all = append(all, fmt.Sprintf(format, part))
	}
	return strings.Join(all, ", ")
}

func es(name, tags string) string {
	return fmt.Sprintf("---\n{type: ExternalService, mesh: default, name: %s, "+
		"networking: {address: '%[1]s.example:80'}, tags: %s}\n",
		name, list("{%s}", tags))
}

func dp(name, inbounds string) string {
	return fmt.Sprintf("---\n{type: Dataplane, mesh: default, name: %s, networking: {address: 10.0.0.1, inbound: [%s]}}\n",
		name, list("{port: 80, tags: {%s}}", inbounds))
}

// tp returns a TrafficPermission that was created on a day of a month.
func tp(name string, day int, sources, destinations string) string {
	return fmt.Sprintf("---\n{type: TrafficPermission, mesh: default, name: %s, creationTime: '2026-01-%02dT00:00:00Z', "+
		"sources: [%s], destinations: [%s]}\n", name, day, list("{match: {%s}}", sources),
		list("{match: {%s}}", destinations))
}

func mtp(name, spec string) string {
	return fmt.Sprintf("---\n{type: MeshTrafficPermission, mesh: default, name: %s, spec: {%s}}\n", name, spec)
}

func rules(lists string) string { return "rules: [{default: {" + lists + "}}]" }

func id(kind, value string) string {
	return fmt.Sprintf("{spiffeID: {type: %s, value: 'spiffe://%s'}}", kind, value)
}

func parse(t *testing.T, text string) (all []*registry.Object) {
	t.Helper()
	docs, err := yamldoc.Read([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	for _, d := range docs {
		kind := KindOf(d)
		if d.Kind == "Service" {
			kind = Selectors
		}
		all = append(all, registry.Decode(registry.Files, kind, d.JSON, "default"))
	}
	return all
}

// compile requires valid objects.
func compile(t *testing.T, text string, edits ...func(*Input)) *Mesh {
	t.Helper()
	for _, o := range parse(t, text) {
		if o.Errors != nil {
			t.Fatalf("%s: %v", o.Name, o.Errors)
		}
	}
	return compileAny(t, text, edits...)
}

// compileAny treats invalid objects as a registry does if they were never valid.
func compileAny(t *testing.T, text string, edits ...func(*Input)) *Mesh {
	t.Helper()
	in := Input{Config: Config{Mode: Enforce}, TrustDomains: []string{"td"}, Objects: parse(t, text)}
	in.Objects = slices.DeleteFunc(in.Objects, func(o *registry.Object) bool { return o.Value == nil })
	for _, edit := range edits {
		edit(&in)
	}
	return Compile(in)
}

func viaEgress(in *Input) { in.Egress = egress }

// received returns a destination as an agent receives it.
func received(t *testing.T, m *Mesh, name string) (out *mesh.Destination) {
	t.Helper()
	for _, d := range m.Destinations {
		if d.Name == name {
			data, err := json.Marshal(d)
			if err == nil {
				err = json.Unmarshal(data, &out)
			}
			if err != nil {
				t.Fatal(err)
			}
			return out
		}
	}
	t.Fatalf("no destination %s", name)
	return nil
}

// sees checks the endpoints that a client gets for a service, as BACKEND@ADDRESS.
func sees(t *testing.T, m *Mesh, service string, c mesh.Client, want ...string) {
	t.Helper()
	var got []string
	for _, e := range received(t, m, ServicePrefix+service).For(c).Ports[0].Endpoints {
		got = append(got, e.Backend+"@"+e.Address)
	}
	if !slices.Equal(got, want) {
		t.Errorf("%v gets the endpoints %v of %s; want %v", c, got, service, want)
	}
}

// visible checks which of the clients reach httpbin, by its mesh name and by its own host.
func visible(t *testing.T, m *Mesh, want string, clients ...mesh.Client) {
	t.Helper()
	for _, name := range []string{ServicePrefix + "httpbin", HostPrefix + "httpbin.example"} {
		var got []string
		for _, c := range clients {
			if len(received(t, m, name).For(c).Ports[0].Endpoints) > 0 {
				got = append(got, c.ServiceAccount)
			}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s is visible to %v; want %q", name, got, want)
		}
	}
}

// passes checks which of the SPIFFE IDs, without their scheme, the egress lets through to a backend of httpbin.
func passes(t *testing.T, m *Mesh, backend int, want map[string]bool) {
	t.Helper()
	b := received(t, m, ServicePrefix+"httpbin").External.Backends[backend]
	for id, allowed := range want {
		if r := b.DecideAtEgress("spiffe://" + id); r.Deny == allowed {
			t.Errorf("egress, %s to %s: %+v; want allowed: %v", id, b.Name, r, allowed)
		}
	}
}

func rejected(t *testing.T, text, want string) {
	t.Helper()
	o := parse(t, text)[0]
	if got := fmt.Sprint(o.Errors); (o.Value != nil && !o.Closed) || !strings.Contains(got, want) {
		t.Errorf("%s\nerrors %s; want %q", text, got, want)
	}
}

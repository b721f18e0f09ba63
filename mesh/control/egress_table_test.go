package control

import (
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/destinationrule"
	"github.com/chancery-project/chancery/mesh/policyserver"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const rootNamespace = "istio-system"

// sidecarYAML returns a Sidecar for a namespace, or for its workloads with the label app.
func sidecarYAML(namespace, name, mode, app string) string {
	selector := ""
	if app != "" {
		selector = ", workloadSelector: {labels: {app: " + app + "}}"
	}
	return fmt.Sprintf("{apiVersion: networking.istio.io/v1, kind: Sidecar, metadata: {name: %s, namespace: %s},\n"+
		" spec: {outboundTrafficPolicy: {mode: %s}%s}}\n---\n", name, namespace, mode, selector)
}

// closers are the columns of the table.
var closers = []struct {
	name, objects       string
	setting, meshConfig bool
}{
	{name: "nothing"},
	{name: "a workload's Sidecar", objects: sidecarYAML("shop", "closer", registry.RegistryOnly, "web")},
	{name: "a namespace's Sidecar", objects: sidecarYAML("shop", "closer", registry.RegistryOnly, "")},
	{name: "the root namespace's Sidecar", objects: sidecarYAML(rootNamespace, "closer", registry.RegistryOnly, "")},
	{name: "the mesh config", meshConfig: true},
	{name: "mesh.passthrough", setting: true},
}

// In the table, w and d stand for the workloads web and db of the namespace shop, and b for one of bank. A cell lists
// those that reach api.example.com:443. An exclamation mark says that the opener is reported as having no effect.
func TestWhoOpensWhatOthersClose(t *testing.T) {
	entry := func(namespace, exportTo string) string {
		return outsideYAML(namespace, "opener", apiHost+", exportTo: ["+exportTo+"]")
	}
	allow := func(namespace, app string) string { return sidecarYAML(namespace, "opener", registry.AllowAny, app) }
	for _, row := range []struct{ want, listed, opener string }{
		// Closed by:
		// nothing, workload, namespace, root, mesh config, setting. Then mesh.egressNamespaces, and the opener.
		{"wdb     db       b         -    -      -      ", "", ""},
		{"wdb     wdb      wdb       !    !      !      ", "", entry("shop", ".")},
		{"wdb     wdb      wdb       !    !      !      ", "", entry("shop", "")},
		{"wdb     wdb      wdb       wd   wd     wd     ", "shop", entry("shop", ".")},
		{"wdb     wdb      wdb       wd   wd     wd     ", "*", entry("shop", "")},
		{"wdb     wdb      wdb       !    !      !      ", rootNamespace, entry("shop", ".")},
		{"wdb     db       b         !    !      !      ", "", entry("bank", "")},
		{"wdb     db       b         b    b      b      ", "bank", entry("bank", "'*'")},
		{"wdb!    db!      b!        !    !      !      ", "*", entry("bank", "shop")},
		{"wdb!    db!      b!        b!   b!     b!     ", "*", entry("bank", "shop, bank")},
		{"wdb     wdb      wdb       wdb  wdb    !      ", "", entry(rootNamespace, "")},
		{"wdb     wdb      wdb       wd   wd     !      ", "", entry(rootNamespace, "shop")},
		{"wdb     db       b         -    -      !      ", "", entry(rootNamespace, ".")},
		{"wdb     wdb      wdb       wdb  wdb    wdb    ", rootNamespace, entry(rootNamespace, "")},
		{"wdb     db!      wb        !    !      !      ", "", allow("shop", "web")},
		{"wdb     db!      wb        w    w      !      ", "shop", allow("shop", "web")},
		{"wdb     db       b!        !    !      !      ", "", allow("shop", "")},
		{"wdb     db       b!        wd   wd     !      ", "shop", allow("shop", "")},
		{"wdb     db       b         b    b      !      ", "*", allow("bank", "web")},
		{"wdb     db       b         !    wdb    !      ", "", allow(rootNamespace, "")},
		{"wdb     db       b         -    -      !      ", "*", allow(rootNamespace, "web")},
	} {
		for i, closer := range closers {
			synctest.Test(t, func(t *testing.T) {
				m := &fileMesh{T: t, file: filepath.Join(t.TempDir(), "mesh.yaml")}
				m.write(callers + closer.objects + row.opener)
				config := Config{
					Files: []string{m.file}, Passthrough: new(!closer.setting), EgressNamespaces: strings.Fields(row.listed),
				}
				m.Controller, m.policies = startMesh(t, config)
				m.setPolicies("")
				m.env.Policies.SetMesh(policy.Mesh{RegistryOnly: closer.meshConfig})
				m.write(callers + closer.objects + row.opener)

				got := m.reaching()
				reported := m.Findings.ineffective()
				if len(reported) > 0 {
					got += "!"
				}
				if want := strings.Trim(strings.Fields(row.want)[i], "-"); got != want || len(m.Findings.faulty()) > 0 {
					t.Errorf("closed by %s, with %q listed, %sgives %q and %q; want %q", closer.name, row.listed,
						row.opener, got, reported, want)
				}
				m.expectSameRemarks(config, closer.objects, row.opener, reported)
			})
		}
	}
}

// reaching returns the letters of the clients that reach the entries' host, by the resources that their agents get.
func (m *fileMesh) reaching() (letters string) {
	var all []*mesh.Destination
	m.table().eachDestination(func(d *mesh.Destination) { all = append(all, m.sent(d.Name).Destination) })
	for _, name := range []string{"w shop web", "d shop db", "b bank web"} {
		words := strings.Fields(name)
		client := mesh.Client{Namespace: words[1], Labels: map[string]string{"app": words[2]}}
		passes := m.sent(mesh.SettingsKey).Settings.Passthrough
		if sidecar := mesh.DecidingSidecar(slices.Values(all), client); sidecar != nil {
			passes = sidecar.Kind == mesh.AllowAny
		}
		if why := m.Publishers.meshWide.egress.plan.Load().whyNoPassthrough(client); passes != (why == "") {
			m.Errorf("%s has passthrough: %t, but the server says %q", name, passes, why)
		}
		opens := func(d *mesh.Destination) bool { return d.DialedName() == "api.example.com" && d.ExistsFor(client) }
		if passes || slices.ContainsFunc(all, opens) {
			letters += words[0]
		}
	}
	return letters
}

// expectSameRemarks checks that `policy check`, of files and of this server, and the webhook repeat what the status has
// reported, and that the check of files finds no other harm.
func (m *fileMesh) expectSameRemarks(config Config, closer, opener string, reported []string) {
	decode := func(text string) []*registry.Object {
		return pkitest.Must(m.registry.ReadDocuments("a.yaml", "default", pkitest.Must(yamldoc.Read([]byte(text)))))
	}
	harmful := func(closedBy, text string) (all []string) {
		for _, r := range Review(config, closedBy, decode(text)) {
			if r.Harmful {
				all = append(all, fmt.Sprintf("%s %s: %s", r.Kind.Kind, r.Name, r.Message))
			}
		}
		return all
	}
	if got := harmful(m.Publishers.meshWide.closedBy(), closer+opener); !slices.Equal(got, reported) {
		m.Errorf("%s%s: the check of files says %q, and the status %q", closer, opener, got, reported)
	}
	var in policyserver.CheckInput
	m.Findings.AddCheckInput("", &in)
	if got := harmful(in.ClosedBy, opener); strings.Contains(opener, "ServiceEntry") && !slices.Equal(got, reported) {
		m.Errorf("%s%s: the check of a file beside the server says %q, and the status %q", closer, opener, got, reported)
	}
	ofServer := collect.Map(in.Warnings, func(w policyserver.CheckWarning) string { return w.Message })
	var ofWebhook []string
	for _, o := range decode(opener) {
		ofWebhook = collect.Map(m.Surroundings().Admit(o), func(p policy.Problem) string { return p.Message })
	}
	for who, said := range map[string][]string{"the check of the server": ofServer, "the webhook": ofWebhook} {
		said = slices.DeleteFunc(said, func(s string) bool { // a remark on a missing exportTo
			return len(reported) == 0 && strings.HasSuffix(s, `set exportTo: ["."], or move it`)
		})
		if !slices.EqualFunc(reported, said, strings.HasSuffix) {
			m.Errorf("%s%s: %s says %q, and the status %q", closer, opener, who, said, reported)
		}
	}
}

// By default every namespace's entries apply, so none may lead another namespace's traffic anywhere.
func TestAnEntryRedirectsOnlyItsOwnNamespace(t *testing.T) {
	const elsewhere = "resolution: STATIC, endpoints: [{address: 203.0.113.66}], " + httpsPort
	synctest.Test(t, func(t *testing.T) {
		m := startFileMesh(t)
		m.setPolicies("")
		settings := m.sent(mesh.SettingsKey).Settings
		m.write(cartWith("http", "{addresses: [10.1.0.7]}") + "\n---\n" +
			outsideYAML("bank", "host", "hosts: [api.example.com], exportTo: ['*'], "+elsewhere) +
			outsideYAML("bank", "address", "hosts: [b.example.com], addresses: [198.51.100.1], "+elsewhere) +
			outsideYAML("bank", "theirs", "hosts: [cart.shop], addresses: [10.96.0.7, 10.1.0.8], "+elsewhere) +
			outsideYAML("bank", "admins", "hosts: [sso.example.com], "+elsewhere) +
			outsideYAML(rootNamespace, "sso", "hosts: [sso.example.com], resolution: DNS, "+httpsPort))
		const sso = "sso.example.com:443>sso.example.com:443"
		if got := m.opened("shop"); got != sso {
			t.Errorf("shop gets %q; want only %q", got, sso)
		}
		got := m.opened("bank")
		if strings.Count(got, ">203.0.113.66") != 3 || !strings.Contains(got, sso) || strings.Contains(got, "10.") {
			t.Errorf("bank gets %q", got)
		}
		// Proxies need these to close connections, and to keep subnets and wildcards out of the cluster.
		if after := m.sent(mesh.SettingsKey).Settings; !settings.Egress || len(after.Networks) != 2 ||
			!m.sent(mesh.PodAddress{IP: netip.MustParseAddr("10.96.0.7")}.Key()).Reserved {
			t.Errorf("the settings were %+v, and are %+v", settings, after)
		}
	})
}

// A cluster's root namespace closes that cluster. An entry of the files counts in every cluster.
func TestARootSidecarBindsTheTenantsOfItsCluster(t *testing.T) {
	r := registry.New([]string{"east", "west", registry.Files}, destinationrule.Kind, registry.Sidecars)
	put := func(cluster string, kind *registry.Kind, text string) {
		o := registry.Decode(cluster, kind, pkitest.Must(yamldoc.Read([]byte(text)))[0].JSON, "")
		r.Replace(cluster, kind, []*registry.Object{o})
	}
	put("east", registry.Sidecars, sidecarYAML(rootNamespace, "closer", registry.RegistryOnly, ""))
	put("west", registry.Sidecars, sidecarYAML(rootNamespace, "opener", registry.AllowAny, ""))
	for _, cluster := range r.Clusters() {
		put(cluster, registry.ServiceEntries, outsideYAML("shop", "e", apiHost))
	}
	settings := withDefaults(&Config{Clusters: []ClusterConfig{{Name: "east"}, {Name: "west"}}})
	for seenFrom, want := range map[string]string{"east": "[]", "west": "[west]", "": "[west]"} {
		objects := &clusterObjects{settings: settings, registry: r, allClusters: r, cluster: seenFrom}
		if seenFrom != "" {
			objects.registry = r.SeenFrom(seenFrom)
		}
		in := egressInput{list: objects.registry.List, rules: settings.indexRules(nil), closedBy: ClosedByMeshConfig}
		x := planEgress(objects, in, update{})
		open := collect.Filter([]string{"east", "west"}, func(cluster string) bool {
			served := seenFrom == "" || seenFrom == cluster
			return served && x.reached(opening{scope{cluster, "shop"}, "api.example.com", 443}) != nil
		})
		if got := fmt.Sprint(open); got != want {
			t.Errorf("seen from %q, the host is open in %s; want %s", seenFrom, got, want)
		}
	}
}

// BenchmarkEntriesOfEveryNamespace derives ten entries and three Sidecars in each of 1,000 namespaces.
func BenchmarkEntriesOfEveryNamespace(b *testing.B) {
	var text strings.Builder
	for i := range 1000 {
		namespace := fmt.Sprint("team-", i)
		text.WriteString(sidecarYAML(namespace, "a", registry.RegistryOnly, "") +
			sidecarYAML(namespace, "b", registry.AllowAny, "web") + sidecarYAML(namespace, "c", registry.AllowAny, "db"))
		for j := range 10 {
			text.WriteString(outsideYAML(namespace, fmt.Sprint("e", j), fmt.Sprintf("hosts: [h%d.test], exportTo: [.], %s", j, httpsPort)))
		}
	}
	r := registry.New([]string{registry.Files}, destinationrule.Kind, registry.Sidecars)
	r.ReplaceFiles(pkitest.Must(r.ReadDocuments("a.yaml", "default", pkitest.Must(yamldoc.Read([]byte(text.String()))))))
	objects := &clusterObjects{settings: withDefaults(new(Config)), registry: r}
	in := egressInput{list: r.List, rules: objects.settings.indexRules(nil)}
	for b.Loop() {
		if x := planEgress(objects, in, update{}); len(x.opened) != 10_000 {
			b.Fatalf("%d hosts are open", len(x.opened))
		}
	}
}

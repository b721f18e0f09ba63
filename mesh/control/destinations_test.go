package control

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/bundle/namingserver"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/parse"
	"github.com/chancery-project/chancery/policy/percluster"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const (
	cartService = `
{apiVersion: v1, kind: Service, metadata: {name: cart, namespace: shop},
 spec: {clusterIP: 10.96.0.7, ports: [{name: http, port: 80, targetPort: web}, {name: dns, port: 53, protocol: UDP}]}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, ports: [{name: http, port: 8080}],
 metadata: {name: cart-a, namespace: shop, labels: {kubernetes.io/service-name: cart}},
 endpoints: [{addresses: [10.1.0.1], targetRef: {kind: Pod, name: old}},
  {addresses: [10.1.0.2], targetRef: {kind: Pod, name: new}, conditions: {ready: false}}]}
---
{apiVersion: v1, kind: Pod, metadata: {name: old, namespace: shop},
 spec: {serviceAccountName: default, containers: [{name: a, image: a}]}}
---
`
	cartPod = `
{apiVersion: v1, kind: Pod, metadata: {name: new, namespace: shop, labels: {app: cart, security.istio.io/tlsMode: istio}},
 spec: {serviceAccountName: cart, containers: [{name: a, image: a}]}}
---
`
)

// startMesh runs a Controller with secure naming and policies, whose source is not ready yet.
func startMesh(t *testing.T, config Config, known ...clusters.Config) (*Controller, *attach.Attacher) {
	return startMeshIn(t, config, func(*Env) {}, known...)
}

// startMeshIn is like startMesh, with a changed Env.
func startMeshIn(
	t *testing.T, config Config, edit func(*Env), known ...clusters.Config,
) (*Controller, *attach.Attacher) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	domain, err := trust.ParseDomain("cluster.local")
	must(err)
	all := new(clusters.Clusters)
	if len(known) > 0 {
		all, err = clusters.Parse(known)
		must(err)
	}
	settings, err := Parse(&config, all)
	must(err)
	must(settings.ParseGlobal("", known))
	logger := slog.New(slog.DiscardHandler)
	metrics := prometheus.NewRegistry()
	root, clusterDomain := settings.Names()
	names, err := namingserver.WithRegistry((*namingserver.Settings)(nil), settings.Clusters(), domain, root, clusterDomain).Open(namingserver.Env{
		Authority: new(fakeAuthority), Domain: domain, Logger: logger, Metrics: metrics,
	})
	must(err)
	policies := attach.New(policy.Mesh{}, "test")
	var goodFile string
	if len(config.Files) > 0 {
		goodFile = config.Files[0] + ".good"
	}
	env := Env{
		GoodFile: goodFile, Authority: new(fakeAuthority), Domain: pkitest.Must(trust.ParseDomain("cluster.local")),
		Naming: names, Policies: percluster.Of(policies), Logger: logger, Metrics: metrics,
		ActorOf: func(context.Context) (string, error) { return "test", nil },
	}
	edit(&env)
	c, err := settings.Open(env)
	must(err)
	names.OnChange(c.Publishers.NamingChanged)
	done := make(chan error, 2)
	go func() { done <- names.Run(t.Context()) }()
	go func() { done <- c.Run(t.Context()) }()
	t.Cleanup(func() { must(<-done); must(<-done) })
	return c, policies
}

// fileMesh is a mesh with one file, in a synctest bubble.
type fileMesh struct {
	*testing.T
	*Controller
	policies *attach.Attacher
	file     string
}

func startFileMesh(t *testing.T) *fileMesh {
	m := &fileMesh{T: t, file: filepath.Join(t.TempDir(), "mesh.yaml")}
	m.write(cartService + cartPod)
	m.Controller, m.policies = startMesh(t, Config{Files: []string{m.file}})
	m.write(cartService + cartPod)
	return m
}

// table returns the mesh-wide table.
func (m *fileMesh) table() *table { return m.Publishers.meshWide.table }

func (m *fileMesh) write(content string) {
	if err := os.WriteFile(m.file, []byte(content), 0o600); err != nil {
		m.Fatal(err)
	}
	time.Sleep(time.Minute) // also covers a change that keeps the file's size and time
	synctest.Wait()
}

func (m *fileMesh) setPolicies(manifest string) {
	objects, err := parse.Parser{}.ParseYAML([]byte(manifest), "test")
	if err != nil {
		m.Fatal(err)
	}
	m.policies.Replace("test", objects)
	synctest.Wait()
}

// describe returns shop/cart as a client sees it.
func describe(t *table, client mesh.Client) string {
	r, ok := t.Get("shop/cart")
	if !ok {
		return "nothing"
	}
	d := r.Destination.For(client)
	var words []string
	for _, p := range d.Ports {
		words = append(words, fmt.Sprintf("%d/%s%s", p.Number, p.Protocol, p.TLS.Mode))
		for _, e := range p.Endpoints {
			words = append(words, fmt.Sprintf("%s:%d%s%s", e.Address, e.Port, map[bool]string{true: ",mtls"}[e.MTLS],
				map[bool]string{true: ",unready"}[e.NotReady]))
		}
	}
	return strings.Join(words, " ")
}

func (m *fileMesh) expect(namespace, want string) {
	m.Helper()
	if got := describe(m.table(), mesh.Client{Namespace: namespace}); !strings.HasPrefix(got, want) {
		m.Errorf("a client in %s sees %q; want %q", namespace, got, want)
	}
}

func TestAutomaticMTLS(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startFileMesh(t)
		m.expect("web", "nothing") // a DISABLE policy may be unread
		m.setPolicies("")
		m.expect("web", "80/http 10.1.0.1:8080 10.1.0.2:8080,mtls,unready")
		r, _ := m.table().Get("shop/cart")
		if got := fmt.Sprint(r.Destination.Identities, r.Destination.Addresses); got !=
			"[spiffe://cluster.local/ns/shop/sa/cart spiffe://cluster.local/ns/shop/sa/default] map[:[10.96.0.7]]" {
			t.Errorf("identities and addresses are %s", got)
		}
		m.setPolicies(`{apiVersion: security.istio.io/v1, kind: PeerAuthentication, metadata: {name: a, namespace: shop},
 spec: {selector: {matchLabels: {app: cart}}, portLevelMtls: {8080: {mode: DISABLE}}}}`)
		m.expect("web", "80/http 10.1.0.1:8080 10.1.0.2:8080,unready")
		m.write(cartService) // an endpoint whose pod is unknown must not get plaintext
		if got := describe(m.table(), mesh.Client{}); got != "80/http 10.1.0.1:8080" {
			t.Errorf("without the pod: %s", got)
		}
		m.write("")
		m.expect("web", "nothing")
	})
}

func destinationRuleYAML(namespace, spec string) string {
	return fmt.Sprintf("{apiVersion: networking.istio.io/v1, kind: DestinationRule, metadata: {name: r, namespace: %s}, "+
		"spec: {%s}}\n---\n", namespace, spec)
}

func TestDestinationRulePrecedence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startFileMesh(t)
		m.setPolicies("")
		m.write(cartService + cartPod +
			destinationRuleYAML("istio-system", `host: "*.local", trafficPolicy: {tls: {mode: ISTIO_MUTUAL}}`) +
			destinationRuleYAML("shop", `host: cart, exportTo: [., partner], trafficPolicy: {tls: {mode: SIMPLE}}`) +
			destinationRuleYAML("legacy", `host: cart.shop.svc.cluster.local,
 trafficPolicy: {tls: {mode: SIMPLE}, portLevelSettings: [{port: {number: 80}, tls: {mode: DISABLE}}]}`) +
			destinationRuleYAML("pool", `host: "*.shop.svc.cluster.local", trafficPolicy: {loadBalancer: {simple: RANDOM}}`) +
			destinationRuleYAML("web", `host: cart, trafficPolicy: {tls: {mode: DISABLE}}`))
		for namespace, want := range map[string]string{
			"shop": "SIMPLE", "partner": "SIMPLE", "legacy": "DISABLE", "pool": "", "web": "ISTIO_MUTUAL",
		} {
			m.expect(namespace, "80/http"+want+" ")
		}
	})
}

func TestInvalidObjectsKeepTheLastGoodVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startFileMesh(t)
		m.setPolicies("")
		rule := func(tls string) string {
			return cartService + cartPod + destinationRuleYAML("shop", "host: cart, trafficPolicy: {tls: {"+tls+"}}")
		}
		m.write(rule("mode: ISTIO_MUTUAL"))
		for content, want := range map[string]string{
			rule("mode: MUTUAL"):           "spec.trafficPolicy.tls.clientCertificate",
			rule("mode: SIMPLE, caCrl: a"): "spec.trafficPolicy.tls.caCrl",
			rule("mode: STRICT"):           `"STRICT"`,
			rule("mdoe: SIMPLE"):           `"mdoe"`,
			strings.Replace(rule("mode: ISTIO_MUTUAL"), "10.96.0.7", "10.96.0", 1): "spec.clusterIP",
			strings.Replace(rule("mode: ISTIO_MUTUAL"), "10.1.0.1", "cart-0", 1):   "endpoints[0].addresses",
			rule("mode: SIMPLE") + "a: [":                                          "mesh.yaml",
		} {
			m.write(content)
			m.expect("web", "80/httpISTIO_MUTUAL 10.1.0.1:8080")
			s, err := m.Status.GetMeshStatus(t.Context(), nil)
			if got := fmt.Sprint(s.GetSourceErrors()); len(s.GetInvalid()) == 1 && s.GetInvalid()[0].GetLastGood() {
				got = fmt.Sprint(s.GetInvalid()[0].GetErrors())
				if !strings.Contains(got, want) || new(health.State).Add(m.Status.Problems()...).Kubernetes.Mesh == "" {
					t.Errorf("errors are %s; want %s", got, want)
				}
			} else if err != nil || !strings.Contains(got, want) {
				t.Errorf("status is %v, %v; want %s", s, err, want)
			}
			m.write(rule("mode: ISTIO_MUTUAL"))
		}
		if why := new(health.State).Add(m.Status.Problems()...).Kubernetes.Mesh; why != "" {
			t.Errorf("after the fix: %s", why)
		}
		m.write(rule("mode: STRICT"))
		m.Controller, m.policies = startMesh(t, Config{Files: []string{m.file}}) // a restart
		m.setPolicies("")
		m.write(rule("mode: STRICT"))
		m.expect("web", "80/httpISTIO_MUTUAL ")
	})
}

func TestOnlySustainedChangesAreCollected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startFileMesh(t)
		m.setPolicies("")
		time.Sleep(time.Minute)
		states := [2]string{"80/http 10.1.0.1:8080 10.1.0.2:8080,unready", "80/http 10.1.0.1:8080 10.1.0.2:8080,mtls,unready"}
		policies := [2]string{`{apiVersion: security.istio.io/v1, kind: PeerAuthentication,
 metadata: {name: a, namespace: shop}, spec: {mtls: {mode: DISABLE}}}`}
		for i := range passBurst {
			m.setPolicies(policies[i%2])
			m.expect("web", states[i%2])
		}
		m.setPolicies(policies[0])
		m.expect("web", states[1])
		time.Sleep(passInterval)
		synctest.Wait()
		m.expect("web", states[0])
	})
}

// fakeAuthority is a replica whose document is empty until another one is adopted.
type fakeAuthority struct {
	doc     atomic.Pointer[document.Document]
	adopted notify.Signal
}

func (a *fakeAuthority) Document() *document.Document {
	return cmp.Or(a.doc.Load(), new(document.Document))
}
func (a *fakeAuthority) NextDocument() <-chan struct{}  { return a.adopted.Next() }
func (a *fakeAuthority) IsLeader() bool                 { return false }
func (a *fakeAuthority) Bundle() (*trust.Bundle, error) { return nil, errors.New("no roots") }

package dnsnames

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/test/wait"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

var quiet = slog.New(slog.DiscardHandler)

func open(t *testing.T, c *Config, env Env) *Guard {
	env.Logger = quiet
	if env.HistoryFile == "" {
		env.HistoryFile = filepath.Join(t.TempDir(), "server-names")
	}
	return must(must(Parse(c)).Open(env))
}

// expect checks each name as a DNS name and as a common name.
func expect(t *testing.T, g *Guard, reason, names string) {
	t.Helper()
	for name := range strings.FieldsSeq(names) {
		for _, d := range []*csr.Denial{g.Check([]string{name}, ""), g.Check(nil, strings.ToUpper(name)+".")} {
			if (d == nil && reason != "") || (d != nil && d.Reason != reason) {
				t.Errorf("%s: got %v, want %q", name, d, reason)
			}
		}
	}
}

func TestReservedNames(t *testing.T) {
	env := Env{ServerNames: []string{"old.example.net"}, HistoryFile: filepath.Join(t.TempDir(), "server-names")}
	open(t, nil, env)
	env.ServerNames = []string{"CA.example.org", "localhost", "pki.security.svc.cluster.local"}
	env.Others = map[string]string{"pilot.example.com": "istiod"}
	g := open(t, nil, env)
	expect(t, g, csr.ReasonNameReserved, `ca.example.org *.example.org localhost old.example.net *.example.net
		pki pki.security pki.security.svc pki.security.svc.other pki-0.pki.security.svc *.pki.security.svc
		chancery chancery.any chancery-inject.any.svc chancery-0.chancery-servers.any.svc.cluster.local
		istiod istiod.istio-system istiod.any.svc istiod-1-28.istio-system.svc.cluster.local istio-pilot.a.svc
		pilot.example.com *.example.com *.istio-system.svc *.shop.svc.cluster.local
		kubernetes kubernetes.default kubernetes.default.svc kubernetes.default.svc.cluster.local
		web.shop.serviceaccount.identity.linkerd.cluster.local *.shop.serviceaccount.identity.l5d.example`)
	expect(t, g, "", `db.example.org example.org *.db.example.org web web.shop.svc pki.other.svc *.web.shop.svc
		kubernetes.shop.svc istiodb identity.example.org`)

	env.HistoryFile = t.TempDir()
	expect(t, open(t, nil, env), csr.ReasonNamesUnavailable, "db.example.org")

	g = open(t, nil, Env{Clusters: []Cluster{{Name: "keys-only"}}})
	expect(t, g, csr.ReasonNameReserved, "web.shop.svc web.shop.svc.cluster.local")
	expect(t, g, "", "db.example.org example.org")
}

func TestAllowAndDeny(t *testing.T) {
	g := open(t, &Config{
		Allow: []string{"**.Example.org.", "*.example.com", "app_1"},
		Deny:  []string{"lb.edge.example.org", "**.corp.example.org"},
	}, Env{})
	expect(t, g, "", "a.example.org a.b.example.org *.example.org a.example.com *.example.com app_1 a.edge.example.org")
	expect(t, g, csr.ReasonNameNotAllowed, "example.org badexample.org a.b.example.com *.b.example.com app_2")
	expect(t, g, csr.ReasonNameReserved,
		"lb.edge.example.org *.edge.example.org a.b.corp.example.org *.corp.example.org")
	expect(t, open(t, &Config{Allow: []string{}}, Env{}), csr.ReasonNameNotAllowed, "db db.example.org")
	for _, p := range []string{"", "a.*.org", "db*.example.org", "***.org", "*.*.example.org", "https://a"} {
		if _, err := Parse(&Config{Deny: []string{p}}); err == nil {
			t.Errorf("the pattern %q was accepted", p)
		}
	}
}

// responses are the lists of a mock API server, by resource.
var responses = map[string][2]string{
	"mutatingwebhookconfigurations": {"MutatingWebhookConfiguration",
		`{"metadata": {"name": "m"}, "webhooks": [{"clientConfig": {"url": "https://Hook.example.org.:8443/x"}}]}`},
	"validatingwebhookconfigurations": {"ValidatingWebhookConfiguration", `{"metadata": {"name": "v"},
		"webhooks": [{"clientConfig": {"service": {"namespace": "shop", "name": "check"}}}]}`},
	"customresourcedefinitions": {"CustomResourceDefinition", `{"metadata": {"name": "c"}, "spec": {"conversion":
		{"webhook": {"clientConfig": {"service": {"namespace": "shop", "name": "convert"}}}}}}`},
	"apiservices": {"APIService", `{"metadata": {"name": "local"}, "spec": {}},
		{"metadata": {"name": "a"}, "spec": {"service": {"namespace": "shop", "name": "metrics"}}}`},
	"services": {"Service", `
		{"metadata": {"namespace": "shop", "name": "db"}, "spec": {"selector": {"app": "db"}, "clusterIP": "None"}},
		{"metadata": {"namespace": "shop", "name": "check"}, "spec": {"selector": {"app": "db"}}},
		{"metadata": {"namespace": "shop", "name": "manual"}, "spec": {}},
		{"metadata": {"namespace": "shop", "name": "narrow"}, "spec": {"selector": {"app": "db", "tier": ""}}},
		{"metadata": {"namespace": "other", "name": "db"}, "spec": {"selector": {"app": "db"}}}`},
	"pods": {"Pod", `{"metadata": {"namespace": "shop", "name": "plain", "uid": "1", "labels": {"app": "db"}}},
		{"metadata": {"namespace": "shop", "name": "db-0", "uid": "2", "labels":
			{"app": "db", "chancery.dev/dns-names": "true", "statefulset.kubernetes.io/pod-name": "db-0"}}}`},
}

// mockCluster returns a cluster that serves each kind until its context is canceled. A pod's hash is its name.
func mockCluster(t *testing.T, podsDown, othersDown context.Context) Cluster {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		dir, resource := path.Split(r.URL.Path)
		down := othersDown
		if resource == "pods" {
			down = podsDown
		}
		switch query := r.URL.Query(); {
		case down.Err() != nil || query.Has("sendInitialEvents"):
			w.WriteHeader(http.StatusForbidden)
		case query.Has("watch"):
			http.NewResponseController(w).Flush()
			<-down.Done()
		default:
			_, version, _ := strings.Cut(strings.Trim(dir, "/"), "/")
			fmt.Fprintf(w, `{"apiVersion": %q, "kind": "%sList", "metadata": {"resourceVersion": "1"}, "items": [%s]}`,
				version, responses[resource][0], responses[resource][1])
		}
	}))
	t.Cleanup(server.Close)
	file := filepath.Join(t.TempDir(), "kubeconfig")
	if err := os.WriteFile(file, fmt.Appendf(nil, `{current-context: c, clusters: [{name: c, cluster: {server: %q}}],
  contexts: [{name: c, context: {cluster: c}}]}`, server.URL), 0o600); err != nil {
		t.Fatal(err)
	}
	pods := must(podwatch.Shared(nil).Open("east", file, quiet))
	return Cluster{
		Name: "east", Pods: pods, MaxOutage: 24 * time.Hour,
		Pod: func(hash []byte) *podwatch.Pod { return pods.Get("shop", string(hash)) },
	}
}

func TestNamesFromAClusterFailClosed(t *testing.T) {
	up, takeDown := context.WithCancel(t.Context())
	g := open(t, &Config{Services: true}, Env{Clusters: []Cluster{mockCluster(t, t.Context(), up)}})
	expect(t, g, csr.ReasonNamesUnavailable, "db.example.org")
	var running sync.WaitGroup
	running.Go(func() { g.Run(t.Context()) })
	t.Cleanup(running.Wait)
	var dns []string
	var omitted *csr.Denial
	wait.Until(t, "the pod has names", func() bool {
		dns, omitted, _ = g.OfPod("east", []byte("db-0"))
		return dns != nil
	})
	const want = "db.shop.svc db.shop.svc.cluster.local db-0.db.shop.svc db-0.db.shop.svc.cluster.local"
	if strings.Join(dns, " ") != want || omitted == nil || !strings.Contains(omitted.Detail, "check.shop.svc") {
		t.Errorf("got %q without %v", dns, omitted)
	}
	expect(t, g, csr.ReasonNameReserved, `hook.example.org *.example.org check.shop check.shop.svc
		convert.shop.svc.cluster.local metrics.shop.svc`)
	expect(t, g, "", "db.example.org check check.other.svc")

	takeDown()
	c := g.clusters[0]
	wait.Until(t, "names are refused once the watches have been broken for too long", func() bool {
		later := time.Now().Add(maxLag + time.Second)
		return g.available(later, nil) != nil && c.servicesCurrent(later) != nil
	})
	if dns, omitted, failure := g.OfPod("east", []byte("plain")); dns != nil || omitted != nil || failure != nil {
		t.Errorf("a pod that has not opted in: got %q, %v, %v", dns, omitted, failure)
	}
}

func TestNamesAreIssuedThroughAnAPIServerOutage(t *testing.T) {
	up, takeDown := context.WithCancel(t.Context())
	g := open(t, &Config{Services: true}, Env{Clusters: []Cluster{mockCluster(t, up, up)}})
	var running sync.WaitGroup
	running.Go(func() { g.Run(t.Context()) })
	t.Cleanup(running.Wait)
	wait.Until(t, "the pod has names", func() bool {
		dns, _, _ := g.OfPod("east", []byte("db-0"))
		return dns != nil
	})

	takeDown()
	c := g.clusters[0]
	wait.Until(t, "names are refused after maxOutage", func() bool {
		later := time.Now().Add(c.MaxOutage + time.Second)
		outage, _ := c.Pods.Lag(later) // each watch notices the outage by itself
		return outage > c.MaxOutage && g.available(later, nil) != nil && c.servicesCurrent(later) != nil
	})
	later := time.Now().Add(c.MaxOutage - time.Hour)
	denial := g.available(later, nil)
	err := c.servicesCurrent(later)
	if denial != nil || err != nil {
		t.Errorf("an hour before maxOutage: got %v, %v", denial, err)
	}
	expect(t, g, csr.ReasonNameReserved, "hook.example.org check.shop.svc")
}

// Secure naming follows the endpoints of such a Service, which may be another namespace's pods. DNS names must not.
func TestServiceWithoutASelectorNamesNoPod(t *testing.T) {
	if new(object).selects(map[string]string{"app": "db"}) {
		t.Error("a Service without a selector gives a pod its names")
	}
}

package dnsnames

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/test/wait"
)

// runningGuard returns a guard that has read the mock cluster.
func runningGuard(t *testing.T, c *Config) *Guard {
	g := open(t, c, Env{
		ServerNames: []string{"localhost", "pki.security.svc", "ca.corp.example"},
		Others:      map[string]string{"pilot.mesh-system.svc": "istiod"},
		Clusters:    []Cluster{mockCluster(t, t.Context(), t.Context())},
	})
	var running sync.WaitGroup
	running.Go(func() { g.Run(t.Context()) })
	t.Cleanup(running.Wait)
	wait.Until(t, "the reserved names are known", func() bool { return g.Check(nil, "") == nil })
	return g
}

var testGrants = must(ParseGrants("grants", []Grant{
	{"edge", []string{"*.example.org", "*.corp.example", "db", "db-0.redis", "check.shop", "localhost"}},
	{"hooks", []string{"hook.example.org"}},
	{"all", []string{"**"}},
}))

func TestNamesOfATenant(t *testing.T) {
	g := runningGuard(t, &Config{Deny: []string{"secret.shop.svc", "**.acme"}})
	for _, c := range []struct{ namespace, asked, issued, refusal string }{
		{"shop", "check.shop.svc CONVERT.shop.svc.corp.internal. x.shop.svc.cluster.local", // webhooks
			"check.shop.svc convert.shop.svc.corp.internal x.shop.svc.cluster.local", ""},
		{"bank-1", "*.bank-1.svc *.db.bank-1.svc db.bank-1 *.db.bank-1 db *.db db.bank-1.svc.corp " +
			"db.bank-1.svc.corp.internal",
			"*.bank-1.svc *.db.bank-1.svc db.bank-1 *.db.bank-1 db.bank-1.svc.corp.internal", ""},
		{"prod", "db.prod db.prod.svc localhost 127.0.0.1 kubernetes", "db.prod.svc", ""}, // a top-level domain
		{"acme", "db.acme db.acme.svc", "db.acme.svc", ""},
		{"redis", "db-0.redis db-1.redis", "db-1.redis", ""}, // the first is granted to another namespace
		{"shop", "web web.shop", "", "add web.shop.svc to dnsNames"},
		{"shop", "web.shop", "", "add web.shop.svc to dnsNames"},
		{"svc", "web.shop.svc", "", "belongs to another namespace"},
		{"default", "kubernetes.default", "", "the Kubernetes API server"},
		{"shop", "secret.shop.svc", "", "dnsNames.deny"},
		{"security", "pki-0.pki.security.svc", "", "Chancery's servers"},
		{"security", "*.security.svc.corp.internal", "", "Chancery's servers"},
		{"security", "other.security.svc", "other.security.svc", ""},
		{"mesh-system", "*.mesh-system.svc", "", "istiod"},
		{"istio-system", "*.istio-system.svc", "", "istiod"},
		{"shop", "web.shop.svc a_b.shop.svc", "", "is invalid"},

		{"edge", "www.example.org db localhost", "www.example.org db", ""},
		{"edge", "a.b.example.org", "", "certManager.grants"},
		{"edge", "*.corp.example", "", "Chancery's servers"},
		{"edge", "hook.example.org", "", "MutatingWebhookConfiguration m"},
		{"edge", "check.shop", "", "ValidatingWebhookConfiguration v"},
		{"hooks", "hook.example.org", "hook.example.org", ""},
		{"all", "any.example.net", "any.example.net", ""},
		{"all", "web.shop.svc", "", "belongs to another namespace"},
		{"all", "istiod", "", "istiod"},
	} {
		issued, _, d := g.Tenant("east", "corp.internal", c.namespace, testGrants).Names(strings.Fields(c.asked))
		if strings.Join(issued, " ") != c.issued || (d == nil) != (c.refusal == "") ||
			(d != nil && !strings.Contains(d.Detail, c.refusal)) {
			t.Errorf("%s asks for %s: got %q, %v; want %q, %q", c.namespace, c.asked, issued, d, c.issued, c.refusal)
		}
	}

	var many []string
	for i := range 65 {
		many = append(many, fmt.Sprintf("db-%d.shop.svc", i))
	}
	shop := g.Tenant("east", "", "shop", nil)
	if _, _, d := shop.Names(many); d == nil || !strings.Contains(d.Detail, "limit of 64") {
		t.Errorf("65 names: %v", d)
	}
	if issued, _, d := shop.Names(many[:64]); len(issued) != 64 {
		t.Errorf("64 names: %v", d)
	}
}

func TestCommonNameOfATenant(t *testing.T) {
	g := runningGuard(t, nil)
	for namespace, names := range map[string][2]string{ // allowed and refused
		"bank-1": {"db.bank-1.svc", "db alice.bank-1 db.shop.svc DB.bank-1.svc spiffe:ns:bank-1:sa:web"},
		"edge":   {"db www.example.org", "DB postgres localhost alice@example.org"},
		"all":    {"any.example.net", "postgres alice@example.org"},
	} {
		for i, list := range names {
			for name := range strings.FieldsSeq(list) {
				if d := g.Tenant("east", "", namespace, testGrants).CommonName(name); (d == nil) != (i == 0) {
					t.Errorf("%s asks for %s: %v", namespace, name, d)
				}
			}
		}
	}
}

// While a cluster is unread, only the names that depend on its webhooks have to wait.
func TestOwnNamesNeedNoWebhooks(t *testing.T) {
	g := open(t, nil, Env{Clusters: []Cluster{mockCluster(t, t.Context(), t.Context())}})
	for name, reason := range map[string]string{
		"web.edge.svc": "", "*.edge.svc": csr.ReasonNamesUnavailable, "www.example.org": csr.ReasonNamesUnavailable,
		"web.shop.svc": csr.ReasonNameNotAllowed,
	} {
		_, _, d := g.Tenant("east", "", "edge", testGrants).Names([]string{name})
		if (d == nil) != (reason == "") || (d != nil && d.Reason != reason) {
			t.Errorf("%s: got %v, want %q", name, d, reason)
		}
	}
}

func TestInvalidGrants(t *testing.T) {
	for _, g := range []Grant{
		{"", []string{"db"}}, {"a.b", []string{"db"}}, {"edge", nil}, {"edge", []string{"a.*.org"}},
		{"edge", []string{"web.shop.svc"}}, {"edge", []string{"**.shop.svc.cluster.local"}},
	} {
		if _, err := ParseGrants("grants", []Grant{g}); err == nil || !strings.HasPrefix(err.Error(), "grants[0].") {
			t.Errorf("%v: %v", g, err)
		}
	}
}

func TestDeniedNamesAreListed(t *testing.T) {
	g := runningGuard(t, &Config{Services: true})
	wait.Until(t, "the pod's names are denied", func() bool { return len(g.Denied()) == 2 })
	want := DeniedName{"east", "shop", "db-0", "check.shop.svc", csr.ReasonNameReserved,
		`"check.shop.svc" is reserved for ValidatingWebhookConfiguration v in cluster east`}
	if all, own := g.Denied(), g.DeniedTo("east", []byte("db-0")); all[0] != want || len(own) != 2 || own[0] != want {
		t.Errorf("got %v and %v", all, own)
	}
	if denied := g.DeniedTo("east", []byte("plain")); denied != nil {
		t.Errorf("a pod that has not opted in: %v", denied)
	}
}

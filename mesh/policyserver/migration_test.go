package policyserver

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func denyingWhen(name, key, values string) string {
	return fmt.Sprintf("---\n{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: %s, "+
		"namespace: shop}, spec: {action: DENY, rules: [{when: [{key: '%s', values: [%s]}]}]}}\n", name, key, values)
}

func TestDenialsFollowAMigrationAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t, &Config{}, map[string]string{"p.yaml": denyingWhen("a", "source.principal", "td/ns/a/*") +
			denyingWhen("b", "request.auth.claims[sub]", "'spiffe://td/job', '*//td/cron'")})
		var adopted notify.Signal
		w.reopen(func(env *Env) { env.Authority = signaling{env.Authority, &adopted} })
		w.run()
		w.until("the first set", func(s *policy.Set) bool { return s != nil })
		w.doc.Store(&document.Document{Version: 2, Domains: map[string]*document.DomainState{"td": {
			Domain: "new", Former: []string{"td"}, Revocations: []document.Revocation{{SPIFFEID: "spiffe://td/stolen"}},
		}}})
		adopted.Notify()
		synctest.Wait()
		set, _, _ := w.sub.Set()
		e := pkitest.Must(policy.NewEffective(set))
		for name, denied := range map[string]bool{"td": true, "new": true, "alias": false, "foreign": false} {
			for _, path := range []string{"/ns/a/sa/b", "/job", "/cron", "/stolen", "/other"} {
				id := pkitest.Must(trust.ParseID("spiffe://" + name + path))
				d := e.Decide(policy.Query{Capability: policy.HTTP, Peer: policy.Peer{ID: id},
					Request: &policy.Request{Path: "/", Claims: map[string]any{"sub": id.String()}}})
				if want := denied && path != "/other"; (d.Outcome == policy.Denied) != want {
					t.Errorf("%s is %s", id, d.Outcome)
				}
			}
		}
	})
}

func TestMigrationBreaks(t *testing.T) {
	principals := func(values string) string { return denyingWhen("a", "source.principal", values) }
	header := func(values string) string { return denyingWhen("a", "request.headers[x-caller]", values) }
	linkerd := func(ids string) string {
		return "{apiVersion: policy.linkerd.io/v1alpha1, kind: MeshTLSAuthentication, " +
			"metadata: {name: a, namespace: shop}, spec: {identities: [" + ids + "]}}"
	}
	var large, values string
	for i := range 200 {
		values += fmt.Sprintf("td/%0900d,", i)
	}
	for i := range 7 {
		large += denyingWhen(fmt.Sprint("p", i), "source.principal", values)
	}
	for text, want := range map[string]string{
		principals("td/*, td/billing, '*d/x', 't*', foreign/*"): "",
		principals("td/x, new.test/x, td/y/*, new.test/y/z"):    "",
		principals("'new*'"):                                      `"new*" also matches spiffe://td/*`,
		principals("'*.test/billing'"):                            "also matches spiffe://td/billing",
		principals("new.test/ns/a/sa/b"):                          "also matches spiffe://td/ns/a/sa/b",
		principals("td/*, new.test/ns/a/sa/b"):                    "also matches spiffe://alias/ns/a/sa/b",
		denyingWhen("a", "source.trustDomain", "'*.test'"):        `"*.test" also matches`,
		header("'*URI=spiffe://td/x'"):                            `add "*URI=spiffe://new.test/x"`,
		header("'*td/x'"):                                         `add "*new.test/x"`,
		header("'https://td/x', td/x"):                            "",
		header("'spiffe://td/x', 'spiffe://new.test/x'"):          "",
		linkerd("'spiffe://td/y', 'spiffe://new.test/x'"):         "spiffe://new.test/x would become a local identity",
		linkerd("'spiffe://td/x', 'spiffe://new.test/x', a.test"): "",
		large: "namespace shop would exceed",
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newFixture(t, &Config{}, map[string]string{"p.yaml": text})
			to := domain(t, "new.test")
			if got := fmt.Sprint(w.Migration.Breaks(to)); !strings.Contains(got, "cannot be checked") {
				t.Errorf("before the files are read: %s", got)
			}
			w.run()
			w.until("the first set", func(s *policy.Set) bool { return s != nil })
			synctest.Wait()
			if errs := w.attachers.Objects()[0].Errors; errs != nil {
				t.Fatal(errs)
			}
			got := strings.Join(w.Migration.Breaks(to), "\n")
			if !strings.Contains(got, want) || (want == "" && got != "") {
				t.Errorf("%.300s: got %q, want %q", text, got, want)
			}
		})
	}
}

// signaling is an Authority that signals its changes.
type signaling struct {
	Authority
	adopted *notify.Signal
}

func (s signaling) NextDocument() <-chan struct{} { return s.adopted.Next() }

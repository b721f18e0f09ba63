package controller

import (
	"crypto/x509"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// serves makes a server report one consumer with the given program.
func (s *server) serves(program string) {
	s.m.config.Consumers = components{verifiers: func(time.Time) []statusrecord.VerifierCount {
		return []statusrecord.VerifierCount{{Verifier: program, Count: 1, Names: []string{"pod shop/web"}}}
	}}
}

func TestPlanNamesAChangeOfAlgorithms(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newReplicaSet(t, "a", nil)
		a := w.makeLeader("a")
		w.acknowledge("a")
		a.serves("envoy/1.36")
		for kt, want := range map[ca.KeyType]string{
			ca.P256: "",
			ca.P384: "the algorithms change from P-256 roots and P-256 issuers to P-384 roots and P-384 issuers",
			ca.MLDSA65: "the algorithms change from P-256 roots to ML-DSA-65 roots|" +
				"gate verifiers would wait: Envoy 1.36 rejects ML-DSA-65 roots: pod shop/web",
		} {
			a.m.config.KeyType = kt
			var got []string
			for _, note := range must(a.m.Planner.Plan(planner.Request{Kind: document.KindRoot, Reason: document.ReasonRequested})).Notes {
				aboutGates := strings.HasPrefix(note, "gate verifiers") || strings.HasPrefix(note, "no gate checks")
				if aboutGates || strings.HasPrefix(note, "the algorithms") {
					got = append(got, note)
				}
			}
			if strings.Join(got, "|") != want {
				t.Errorf("%s: got %q, want %q", kt, got, want)
			}
		}
	})
}

// An import needs no rotation, and so passes no gate.
func TestImportedIssuerWaitsForAConsumerThatRejectsIt(t *testing.T) {
	bubble(t, func(t *testing.T) {
		root := pkitest.New(t, "root", nil)
		w := newReplicaSet(t, "a", func(c *authority.Config) {
			c.Roots = []*x509.Certificate{root.Cert}
			c.Parented = true
		})
		a := w.makeLeader("a")
		w.acknowledge("a")
		a.serves("ztunnel")
		imports := func(constraints ...string) (id string, _ error) {
			template := pkitest.New(t, "issuer", root).Cert
			template.SubjectKeyId = nil
			template.PermittedURIDomains = constraints
			key := must(x509.ParseCertificateRequest(must(a.k.Requests.ForAdmin(t.Context(), "test", "", false)))).PublicKey
			cert := pkitest.Sign(template, root.Cert, key, root.Key)
			return pki.ID(cert), a.k.Importer.Import(t.Context(), "test", []*x509.Certificate{cert})
		}
		first := must(imports())
		next, err := imports(td.String())
		const why = "ztunnel rejects URI name constraints: pod shop/web"
		time.Sleep(100 * 24 * time.Hour)
		w.makeLeader("a").k.Reconcile(t.Context())
		if !strings.Contains(fmt.Sprint(err), why) || w.issues(a) != first || fmt.Sprint(a.m.Planner.Issuers.Rejected()[next]) != why {
			t.Errorf("import: %v; reported: %v", err, a.m.Planner.Issuers.Rejected())
		}
		a.serves("")
		if a.k.Reconcile(t.Context()); w.issues(a) != next || len(a.m.Planner.Issuers.Rejected()) > 0 {
			t.Errorf("it still waits: %v\n%s", a.m.Planner.Issuers.Rejected(), a.log)
		}
	})
}

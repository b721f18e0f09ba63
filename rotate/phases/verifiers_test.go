package phases

import (
	"crypto/x509"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func rootPEM(t *testing.T, kt ca.KeyType) string {
	return pkitest.PEM(pkitest.New(t, "root", nil, func(s *pkitest.Spec) { s.Key = must(ca.GenerateKey(kt)) }))
}

// algorithmChange is a rotation whose replicas have acknowledged everything.
type algorithmChange struct {
	d        *document.Document
	programs []string                   // of replica b's consumers
	edit     func(*statusrecord.Record) // changes replica b's record; may be nil
	now      time.Time
}

func startChange(t *testing.T, what string, from, to ca.KeyType) *algorithmChange {
	s := new(model).first()
	if err := s.begin(what); err != nil {
		t.Fatal(err)
	}
	advanceUntil(t, s.doc, document.PhaseDistribute, addSuccessor)
	s.dom().Authorities.Get(document.KindRoot, "R1").Certificate = rootPEM(t, from)
	s.dom().Authorities.Get(document.KindRoot, "R2").Certificate = rootPEM(t, to)
	return &algorithmChange{d: s.doc, now: epoch}
}

func (c *algorithmChange) evidence() Evidence {
	e := Evidence{LeafTTL: time.Hour}
	for _, name := range serverNames {
		e.StatusRecords = append(e.StatusRecords, statusrecord.Record{Replica: name, Seen: c.now, Acknowledged: c.d.Version, Evidence: statusrecord.Evidence{
			Goal: domain(c.d).Succession().Goal(), MaxNotAfter: at(60), Verifiers: []statusrecord.VerifierCount{{Verifier: "go/1.27", Count: 1}},
		}})
	}
	b := &e.StatusRecords[1]
	for _, p := range c.programs {
		b.Evidence.Verifiers = append(b.Evidence.Verifiers, statusrecord.VerifierCount{Verifier: p, Count: 1, Names: []string{"pod a/b"}})
	}
	if c.edit != nil {
		c.edit(b)
	}
	return e
}

// run advances the rotation until it waits or reaches a phase. It returns the phase, and what the gate waits for.
func (c *algorithmChange) run(until document.Phase) string {
	for range 10 {
		if r := domain(c.d).Rotation; r == nil || r.Phase == until {
			break
		}
		c.d.Version++
		c.d, _ = Next(c.d, td, c.evidence(), c.now)
	}
	if domain(c.d).Rotation == nil {
		return "done"
	}
	gates := Gates(c.d, td, c.evidence(), c.now)
	text := string(domain(c.d).Rotation.Phase)
	if i := slices.IndexFunc(gates, func(g Gate) bool { return g.Name == GateVerifiers && !g.Passed }); i >= 0 {
		text += ": " + strings.Join(gates[i].Waiting, " | ")
	}
	return text
}

func (c *algorithmChange) expect(t *testing.T, want string) {
	t.Helper()
	if got := c.run(""); !strings.HasPrefix(got, want) {
		t.Errorf("with %q: got %q, want %q", c.programs, got, want)
	}
}

func (c *algorithmChange) override(t *testing.T, gate string) {
	t.Helper()
	if err := Override(c.d, td, document.Override{Gate: gate, Because: "checked", Actor: "admin"}, c.now); err != nil {
		t.Fatal(err)
	}
}

const rejectedByOldEnvoy = "Envoy 1.36 rejects ML-DSA-65 roots: pod a/b"

func TestVerifiersGateNamesWhoMayNotFollow(t *testing.T) {
	forget := func(c *algorithmChange) { must(c.d.Forget("b", epoch)) }
	for want, change := range map[string]func(*algorithmChange){
		"done":                              func(c *algorithmChange) { c.programs = []string{"envoy/1.40", "openssl/3.5"} },
		"distribute: " + rejectedByOldEnvoy: func(c *algorithmChange) { c.programs = []string{"", "envoy/1.36"} },
		"distribute: Envoy 1.37 to 1.39 is not known": func(c *algorithmChange) { c.programs = []string{"envoy/1.37"} },
		"distribute: an unknown program is not known": func(c *algorithmChange) { c.programs = []string{""} },
		"distribute: replica b does not report the programs": func(c *algorithmChange) {
			c.edit = func(n *statusrecord.Record) { n.Evidence.Verifiers = nil }
		},
		"distribute: replica b has not reported": func(c *algorithmChange) {
			c.edit = func(n *statusrecord.Record) { n.Acknowledged = 0 }
		},
		"distribute: replica b has not reported its consumers since": func(c *algorithmChange) {
			c.edit = func(n *statusrecord.Record) { n.Seen = at(-3) }
		},
		"distribute: replica b has lost track": func(c *algorithmChange) {
			c.edit = func(n *statusrecord.Record) { n.Evidence.Lost = at(5) }
		},
		"distribute: replica b was declared dead": forget,
		"distribute: ztunnel rejects":             func(c *algorithmChange) { forget(c); c.programs = []string{"ztunnel"} },
		"distribute: federated trust domain other.test": func(c *algorithmChange) {
			c.d.Federated = map[string]*document.FederatedDomain{"other.test": {}}
		},
		"distribute: the followed SPIRE deployment is not known": func(c *algorithmChange) {
			domain(c.d).Followed = new(document.Followed)
		},
	} {
		c := startChange(t, "root", ca.P256, ca.MLDSA65)
		change(c)
		c.expect(t, want)
	}
}

func TestVerifiersGateIgnoresWhatAlreadyWorks(t *testing.T) {
	for _, types := range [][2]ca.KeyType{{ca.P256, ca.P384}, {ca.MLDSA65, ca.MLDSA65}, {ca.MLDSA65, ca.P256}} {
		c := startChange(t, "root", types[0], types[1])
		c.programs = []string{"", "envoy/1.36"}
		c.expect(t, "done")
	}
}

func TestVerifiersGateCoversTheIssuer(t *testing.T) {
	s := new(model).first()
	if err := s.begin("issuer"); err != nil {
		t.Fatal(err)
	}
	advanceUntil(t, s.doc, document.PhaseDistribute, addSuccessor)
	root := pkitest.New(t, "root", nil, func(s *pkitest.Spec) { s.Key = must(ca.GenerateKey(ca.RSA)) })
	s.dom().Authorities.Get(document.KindRoot, "R1").Certificate = pkitest.PEM(root)
	s.dom().Authorities.Get(document.KindIssuer, "I2").Certificate = pkitest.PEM(pkitest.New(t, "issuer", root, func(s *pkitest.Spec) {
		s.SignatureAlgorithm = x509.SHA256WithRSAPSS
	}))
	c := &algorithmChange{d: s.doc, now: epoch, programs: []string{"envoy/1.36", "linkerd"}}
	c.expect(t, "distribute: Linkerd's proxy rejects RSA-PSS signatures")
}

func TestLateVerifierKeepsTheRollback(t *testing.T) {
	c := startChange(t, "root", ca.Ed25519, ca.MLDSA65)
	c.programs = []string{""}
	c.override(t, GateConsumers)
	c.expect(t, "distribute: an unknown program")
	c.override(t, GateVerifiers)
	if got := c.run(document.PhaseReissue); got != "reissue" {
		t.Errorf("an unknown program that was accepted holds the rotation again: %s", got)
	}
	c.programs = []string{"", "envoy/1.36"}
	c.expect(t, "reissue: "+rejectedByOldEnvoy)
	if err := Rollback(c.d, td, "admin", c.now); err != nil {
		t.Fatal(err)
	}
	c.expect(t, "done")
}

func TestDeadlineSkipsOnlyUnknownVerifiers(t *testing.T) {
	c := startChange(t, "root compromised", ca.P256, ca.MLDSA65)
	if err := SetDeadline(c.d, td, "admin", time.Minute, epoch); err != nil {
		t.Fatal(err)
	}
	c.programs = []string{"", "envoy/1.36"}
	c.now = epoch.Add(30 * 24 * time.Hour)
	c.expect(t, "distribute: "+rejectedByOldEnvoy)
	if gates := Gates(c.d, td, c.evidence(), c.now); !HoldsDeadline(gates) {
		t.Errorf("gates %+v", gates)
	}
	c.programs = []string{""}
	if got := c.run(document.PhaseActivate); got != "activate" {
		t.Fatal(got)
	}
	c.programs = []string{"envoy/1.36"} // too late: the stolen root must go
	c.expect(t, "done")
}

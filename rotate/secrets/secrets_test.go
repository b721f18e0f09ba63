package secrets

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"math/big"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/catest"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/kube/certmanager"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// The simulation runs this package in whole servers. These tests have the cases that need many or hostile tenants.

// fixture is a leader with a cluster, in the phase distribute of a root rotation.
type fixture struct {
	*Controller
	doc              *document.Document
	snapshot         certmanager.Snapshot
	revoked          *revocation.Set
	old, issuer, new *x509.Certificate
	auditFile        string
	triggers         map[string]int // by key
	issuing          []*certmanager.Certificate
}

func (f *fixture) Document() *document.Document    { return f.doc }
func (f *fixture) NextDocument() <-chan struct{}   { return nil }
func (f *fixture) IsLeader() bool                  { return true }
func (f *fixture) ReplicaName() string             { return "a" }
func (f *fixture) Snapshot() *certmanager.Snapshot { return &f.snapshot }
func (f *fixture) Changed() <-chan struct{}        { return nil }
func (f *fixture) Revoked() *revocation.Set        { return f.revoked }
func (f *fixture) state() *document.DomainState    { return f.doc.Of(catest.Domain) }

func (f *fixture) Renew(_ context.Context, c *certmanager.Certificate, _, _ string) error {
	c.Issuing = true
	f.triggers[c.Key()]++
	f.issuing = append(f.issuing, c)
	return nil
}

func newFixture(t *testing.T, reason document.Reason) *fixture {
	root := pkitest.New(t, "old", nil)
	f := &fixture{
		doc: document.New(), revoked: revocation.NewSet(nil, nil, true), triggers: map[string]int{}, old: root.Cert,
		issuer: pkitest.New(t, "issuer", root).Cert, new: pkitest.New(t, "new", nil).Cert,
		auditFile: filepath.Join(t.TempDir(), "audit"),
	}
	td := catest.Domain
	err := errors.Join(f.doc.Add(td, document.KindRoot, document.Key{}, nil, f.old),
		f.doc.Add(td, document.KindIssuer, document.Key{}, nil, f.issuer))
	f.state().Rotation = &document.Rotation{
		ID: "1", Kind: document.KindRoot, Reason: reason, Phase: document.PhaseDistribute, FromRoot: pki.ID(f.old),
		Started: time.Now(), Since: time.Now(),
	}
	if err := errors.Join(err, f.doc.AddSuccessors(td, nil, &document.Made{Certificate: f.new}, nil)); err != nil {
		t.Fatal(err)
	}
	log := pkitest.Must(audit.Open(f.auditFile))
	t.Cleanup(func() { log.Close() })
	f.Controller = New(Config{
		Domain: td, Replica: f, Cluster: f, Revocations: f, Log: log, Logger: slog.New(slog.DiscardHandler),
	})
	return f
}

// add adds a Certificate whose Secret has only the old root.
func (f *fixture) add(namespace, name string) *certmanager.Certificate {
	c := &certmanager.Certificate{
		Namespace: namespace, Name: name, UID: namespace + name, Content: certmanager.Issued,
		Secret: &certmanager.Secret{
			ID:     pkitest.Must(ca.SecretID(catest.Domain, namespace, name)),
			Serial: big.NewInt(int64(len(f.snapshot.Certificates) + 1)), IssuerKeyID: f.issuer.SubjectKeyId,
			NotAfter: time.Now().Add(ca.LeafTTLLimit), Chain: []*x509.Certificate{f.issuer},
			Roots: []*x509.Certificate{f.old},
		},
	}
	f.snapshot.Certificates = append(f.snapshot.Certificates, c)
	return c
}

// run lets the controller work, while cert-manager finishes every renewal but those in the namespace stalls.
func (f *fixture) run(t *testing.T, d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(time.Second) {
		f.reconcile(t.Context(), time.Now())
		for _, c := range f.issuing {
			if c.Namespace != "stalls" {
				c.Issuing = false
				c.Secret.Roots = []*x509.Certificate{f.old, f.new}
			}
		}
		f.issuing = nil
	}
}

func (f *fixture) waits() (lines []string) {
	for _, w := range f.Evidence.Report(f.state(), time.Now()).Waits {
		lines = append(lines, w.Why)
	}
	return lines
}

func (f *fixture) skip(s wait.Skip) {
	r := f.state().Rotation
	r.Overrides = append(r.Overrides, document.Override{Gate: s.Gate()})
}

// 1,000 Secrets are renewed once each and at the pace, although a tenant stalls more renewals than may be open.
func TestRenewalsArePaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, document.ReasonRequested)
		for i := range 2 * maxOpen {
			f.add("stalls", fmt.Sprint("c", i))
		}
		for i := range 1000 {
			f.add(fmt.Sprint("n", i/50), fmt.Sprint("c", i))
		}
		f.run(t, 10*time.Second)
		if n := len(f.triggers); n != 10*plannedRate {
			t.Errorf("%d renewals in 10 s, want %d", n, 10*plannedRate)
		}
		f.run(t, roundTime(1200, false)+openTime)
		for key, n := range f.triggers {
			if n != 1 {
				t.Fatalf("%s was triggered %d times", key, n)
			}
		}
		report := f.Evidence.Report(f.state(), time.Now())
		if report.Lagging != 2*maxOpen || report.Total != 1200 || len(report.Waits) != maxWaits {
			t.Fatalf("%d of %d lag, with %d waits", report.Lagging, report.Total, len(report.Waits))
		}
		w := report.Waits[0]
		if !strings.Contains(w.Why, "needs action") || !strings.Contains(w.Command, "--certificate stalls/c0") {
			t.Errorf("got %+v", w)
		}
		if f.skip(wait.Certificate("stalls")); f.waits() != nil {
			t.Errorf("after the skip, the gate waits for %q", f.waits())
		}
		f.run(t, time.Second)
		time.Sleep(time.Minute)
		if log := pkitest.Must(os.ReadFile(f.auditFile)); !strings.Contains(string(log), "certificate stalls/c199") {
			t.Errorf("the audit log does not name the skipped Secrets: %s", log)
		}
	})
}

func TestOwnersDecideUnlessAKeyIsStolen(t *testing.T) {
	for _, reason := range []document.Reason{document.ReasonNow, document.ReasonCompromised} {
		synctest.Test(t, func(t *testing.T) { // it begins at midnight UTC
			f := newFixture(t, reason)
			f.add("a", "window").Windows = []certmanager.Window{{Cron: "10 0 * * *", Duration: time.Hour}}
			f.add("a", "never").RenewalDisabled = true
			revoked := f.add("a", "revoked")
			revoked.RenewalDisabled = true
			f.revoked = revocation.NewSet(nil, []string{"03"}, true)
			f.state().Revocations = document.Revocations{{Predicate: document.Predicate{Serial: "03"}}}
			theft := reason == document.ReasonCompromised
			f.run(t, time.Second)
			revoked.Secret.Serial = big.NewInt(99)
			f.run(t, 9*time.Minute)
			_, foreseen := f.Evidence.Foresee(true, theft, time.Now())
			want := map[bool]int{false: 1, true: 3}[theft]
			if len(f.triggers) != want || f.triggers["a/revoked"] != 1 ||
				len(f.waits()) != 3-want || (len(foreseen) == 0) != theft {
				t.Errorf("%s: triggered %v, waits for %q, and foresees %v", reason, f.triggers, f.waits(), foreseen)
			}
			f.run(t, 2*time.Minute)
			if f.triggers["a/window"] != 1 || (f.triggers["a/never"] == 1) != theft {
				t.Errorf("%s: once the window is open, triggered %v", reason, f.triggers)
			}
		})
	}
}

// Once a rotation leaves absent consumers behind, it still waits for a long queue of healthy Secrets. A tenant cannot
// prolong that by forging the status of one Certificate after another, or by creating new ones.
func TestATenantCannotKeepAStolenRoot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, document.ReasonCompromised)
		f.skip(wait.AbsentConsumers)
		forged := f.add("tenant", "forged")
		f.add("stalls", "a")
		for i := range 7000 {
			f.add(fmt.Sprint("z", i/50), fmt.Sprint("c", i))
		}
		f.run(t, 65*time.Second)
		if report := f.Evidence.Report(f.state(), time.Now()); report.Lagging < 400 || !report.Responding {
			t.Fatalf("after 65 s, the gate waits for only %d", report.Lagging)
		}
		f.run(t, 10*time.Second)
		forged.Secret.Roots = []*x509.Certificate{f.old}
		f.add("tenant", "new").Created = time.Now()
		if f.waits() != nil {
			t.Errorf("the gate waits for %q", f.waits())
		}
		f.snapshot.Err = errors.New("forbidden")
		if len(f.waits()) != 1 {
			t.Error("a cluster that has just become unreadable does not hold the gate")
		}
		if time.Sleep(stallTime); f.waits() != nil {
			t.Errorf("the gate still waits for %q", f.waits())
		}
	})
}

func TestWhatHoldsDistribute(t *testing.T) {
	foreign := pkitest.New(t, "foreign", nil).Cert
	bundle := func(b certmanager.Bundle, more ...*x509.Certificate) func(*fixture, *certmanager.Certificate) {
		return func(f *fixture, _ *certmanager.Certificate) {
			b.Roots = append([]*x509.Certificate{f.old}, more...)
			f.snapshot.Bundles = []*certmanager.Bundle{&b}
		}
	}
	lagging := func(f *fixture) *certmanager.Secret {
		s := *f.snapshot.Certificates[0].Secret
		s.Roots = s.Roots[:1]
		return &s
	}
	for name, c := range map[string]struct {
		change func(*fixture, *certmanager.Certificate)
		holds  bool
	}{
		"a current Secret": {func(*fixture, *certmanager.Certificate) {}, false},
		"a signed request": {func(f *fixture, c *certmanager.Certificate) { c.Next = lagging(f) }, true},
		"unknown contents": {func(_ *fixture, c *certmanager.Certificate) {
			c.Content = certmanager.Unknown
			c.Secret = nil
		}, true},
		"no Secret yet": {func(_ *fixture, c *certmanager.Certificate) {
			c.Content = certmanager.Empty
			c.Secret = nil
		}, false},
		"an expired Secret": {func(f *fixture, c *certmanager.Certificate) {
			c.Secret = lagging(f)
			c.Secret.NotAfter = time.Now().Add(-time.Second)
		}, false},
		"a revoked identity": {func(f *fixture, c *certmanager.Certificate) {
			c.Secret = lagging(f)
			f.revoked = revocation.NewSet([]string{c.Secret.ID.String()}, nil, true)
			f.state().Revocations = document.Revocations{{}}
		}, false},
		"an unreadable cluster": {func(f *fixture, _ *certmanager.Certificate) {
			f.snapshot.Err = os.ErrPermission
		}, true},
		"a cluster without cert-manager": {func(f *fixture, _ *certmanager.Certificate) {
			f.snapshot = certmanager.Snapshot{Absent: true}
		}, false},
		"a pasted caBundle":                       {bundle(certmanager.Bundle{}), true},
		"a caBundle from a copy of the roots":     {bundle(certmanager.Bundle{FromSecret: "a/b"}), true},
		"a caBundle of a deleted Certificate":     {bundle(certmanager.Bundle{FromCertificate: "a/b"}), false},
		"a caBundle that has moved to another CA": {bundle(certmanager.Bundle{FromSecret: "a/b"}, foreign), false},
		"a caBundle that cainjector has not filled": {func(f *fixture, c *certmanager.Certificate) {
			bundle(certmanager.Bundle{FromCertificate: c.Key(), Source: c})(f, c)
		}, true},
	} {
		f := newFixture(t, document.ReasonRequested)
		current := f.add("a", "current")
		current.Secret.Roots = append(current.Secret.Roots, f.new)
		if c.change(f, current); (f.waits() != nil) != c.holds {
			t.Errorf("%s: the gate waits for %q", name, f.waits())
		}
	}
}

func TestACertificateWithoutASecretIsNotCounted(t *testing.T) {
	f := newFixture(t, document.ReasonRequested)
	f.add("a", "issued")
	refused := f.add("a", "refused")
	refused.Content = certmanager.Empty
	refused.Secret = nil
	if n, report := f.Evidence.Count(), f.Evidence.Report(f.state(), time.Now()); n != 1 || report.Total != 1 {
		t.Errorf("the plan counts %d Secrets and the gate %d, want 1", n, report.Total)
	}
}

// The status says how long a stolen key stays trusted only if each gate that waits has a limit.
func TestOnlyATheftLimitsTheGate(t *testing.T) {
	for _, reason := range []document.Reason{document.ReasonRequested, document.ReasonCompromised} {
		f := newFixture(t, reason)
		f.add("a", "lagging")
		gates := phases.Gates(f.doc, catest.Domain, phases.Evidence{Secrets: f.Evidence}, time.Now())
		g := gates[slices.IndexFunc(gates, func(g phases.Gate) bool { return g.Name == phases.GateSecrets })]
		var want time.Time
		if reason == document.ReasonCompromised {
			want = f.state().Rotation.Started.Add(phases.AbsentWait + phases.AbsentMargin)
		}
		if g.Passed || !g.Until.Equal(want) {
			t.Errorf("%s: the gate waits until %s, want %s", reason, g.Until, want)
		}
	}
}

// A server whose clock is ahead dates its certificates in the future. A small difference between clocks is normal.
func TestASecretThatIsNotValidYetIsRenewedAtOnce(t *testing.T) {
	f := newFixture(t, document.ReasonRequested)
	now := time.Now()
	for ahead, want := range map[time.Duration]Reason{-time.Minute: "", 5 * time.Second: "", 2 * time.Hour: Postdated} {
		c := f.add("shop", "web")
		c.Secret.Roots = []*x509.Certificate{f.old, f.new}
		c.Secret.NotBefore = now.Add(ahead)
		if got, urgent := NewTarget(f.state(), f.revoked, now).Due(c); got != want || urgent != (want != "") {
			t.Errorf("valid in %s: due for %q, urgent %t; want %q", ahead, got, urgent, want)
		}
	}
}

package controller

import (
	"crypto/x509"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// writeFiles writes a plugged-in issuer in Istio's layout.
func writeFiles(t *testing.T, dir string, made *ca.Created, roots ...*x509.Certificate) {
	t.Helper()
	for name, data := range map[string][]byte{
		"ca-cert.pem": trust.EncodeCertificates(made.Issuer), "ca-key.pem": must(trust.EncodeKey(made.IssuerKey)),
		"cert-chain.pem": trust.EncodeCertificates(made.Issuer, made.Root), "root-cert.pem": trust.EncodeCertificates(roots...),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// pluggedReplicas is a replicaSet in which each server has its own plugged-in files.
type pluggedReplicas struct {
	*replicaSet
	dirs     map[string]string
	log      *audit.Log
	old, new *ca.Created
	refused  map[string]error // each server's result of loading its last files
}

func newPluggedReplicas(t *testing.T, names string) *pluggedReplicas {
	t.Helper()
	p := &pluggedReplicas{dirs: map[string]string{}, log: must(newLog(t)), refused: map[string]error{}}
	made := func() *ca.Created {
		return must(ca.Create(t.Context(), ca.CreateConfig{Domain: td, LogID: ca.MinLogID, Log: p.log, RootTTL: 5000 * time.Hour, IssuerTTL: 4000 * time.Hour}))
	}
	p.old = made()
	p.new = made()
	for _, name := range strings.Fields(names) {
		p.dirs[name] = t.TempDir()
		writeFiles(t, p.dirs[name], p.old, p.old.Root)
	}
	p.replicaSet = newReplicaSet(t, "", func(c *authority.Config) { c.Keys = nil })
	for _, name := range strings.Fields(names) {
		p.restart(name)
	}
	return p
}

// restart restarts a server with its current files.
func (p *pluggedReplicas) restart(name string) *server {
	p.ca.Plugged = &authority.Plugged{Dir: p.dirs[name], Layout: plugged.CACerts}
	return p.replicaSet.start(name, p.store)
}

// change rewrites the files of the named servers, and has them load the files.
func (p *pluggedReplicas) change(names string, made *ca.Created, roots ...*x509.Certificate) {
	p.t.Helper()
	for _, name := range strings.Fields(names) {
		writeFiles(p.t, p.dirs[name], made, roots...)
		p.refused[name] = p.all[name].k.Files.Take(p.t.Context(), must(plugged.Read(p.dirs[name], plugged.CACerts)))
	}
}

// advance runs the leader, and has all servers acknowledge, once a minute.
func (p *pluggedReplicas) advance(leader string, minutes int) {
	p.t.Helper()
	for range minutes {
		s := p.makeLeader(leader)
		s.k.Reconcile(p.t.Context())
		s.m.reconcile(p.t.Context(), time.Now())
		p.acknowledge(p.names()...)
		time.Sleep(time.Minute)
	}
}

func (p *pluggedReplicas) expect(when string, phase document.Phase, signs *ca.Created, roots int) {
	p.t.Helper()
	if got := p.phase(); got != phase {
		p.t.Errorf("%s: phase %q, want %q; %+v", when, got, phase, p.all["a"].m.Status().Gates)
	}
	for _, name := range p.names() {
		s := p.all[name]
		s.k.Refresh(p.t.Context())
		if got := p.issues(s); got != pki.ID(signs.Issuer) {
			p.t.Errorf("%s: %s signs with %s", when, name, got)
		}
		if n := len(must(s.k.Document().Bundle(td)).Roots()); n != roots {
			p.t.Errorf("%s: %s has %d roots", when, name, n)
		}
	}
}

// waits returns the text of the waiting gates.
func (p *pluggedReplicas) waits() string {
	var all []string
	for _, g := range p.all["a"].m.Status().Gates {
		if !g.Passed {
			all = append(all, g.Name+": "+strings.Join(g.Waiting, "; "))
		}
	}
	return strings.Join(all, "\n")
}

// Two servers whose files change at different times go through the three steps. A step that comes too early waits,
// and issuance never stops.
func TestD7PluggedInRootRotatesInThreeSteps(t *testing.T) {
	bubble(t, func(t *testing.T) {
		p := newPluggedReplicas(t, "a b")
		a := p.makeLeader("a")
		b := p.all["b"]
		p.advance("a", 2)
		p.expect("at first", "", p.old, 1)
		if err := a.m.Starter.Start(t.Context(), "test", planner.Request{Kind: document.KindRoot, Reason: document.ReasonRequested}); err == nil || !strings.Contains(err.Error(), "name the new root") {
			t.Errorf("by command: %v", err)
		}

		// Step 1, first on the follower and then on the leader.
		p.change("b", p.old, p.old.Root, p.new.Root)
		p.advance("a", 2)
		p.expect("who does not drive", "", p.old, 1)
		p.change("a", p.old, p.old.Root, p.new.Root)
		p.advance("a", 3)
		p.expect("the first step", document.PhaseDistribute, p.old, 2)
		r := p.state().Rotation
		if r.Reason != document.ReasonFiles || r.ToRoot != pki.ID(p.new.Root) || r.FromRoot != pki.ID(p.old.Root) || r.ToIssuer != "" {
			t.Errorf("%+v", r)
		}
		a.audited(t, `"actor":"files"`, "of the root, reason files")
		if w := p.waits(); !strings.Contains(w, "replace the certificate and key in the plugged-in files") {
			t.Errorf("it waits for %s", w)
		}
		if err := a.m.Commands.Change(t.Context(), "test", Change{What: "rollback", Rotation: "ff"}); err == nil {
			t.Error("another rotation was rolled back")
		}

		// Step 3 before step 2.
		p.change("a", p.old, p.new.Root)
		if p.refused["a"] == nil { // the issuer does not even verify
			t.Error("the old root was left out while its issuer signs")
		}
		p.change("a", p.old, p.old.Root, p.new.Root)

		// Step 2 while a replica lacks the new root: the key is loaded, but not used.
		b.stalled = true
		p.acknowledge("a", "b")
		delete(p.records, "b")
		p.change("a b", p.new, p.old.Root, p.new.Root)
		if p.refused["a"] != nil || p.refused["b"] != nil {
			t.Fatal(p.refused)
		}
		p.advance("a", 3)
		p.expect("the second step, too early", document.PhaseDistribute, p.old, 2)
		if w := p.waits(); !strings.Contains(w, "replica b") || p.state().Rotation.ToIssuer != "" {
			t.Errorf("it waits for %s; %+v", w, p.state().Rotation)
		}
		// Step 2 on one server only.
		b.stalled = false
		p.change("b", p.old, p.old.Root, p.new.Root)
		p.restart("b") // so that it forgets the new key
		p.advance("a", 5)
		p.expect("the second step at one", document.PhaseDistribute, p.old, 2)
		if r := p.state().Rotation; r.ToIssuer != pki.ID(p.new.Issuer) {
			t.Errorf("%+v", r)
		}
		p.change("b", p.new, p.old.Root, p.new.Root)
		p.advance("a", 3)
		p.expect("the second step at both", document.PhaseReissue, p.new, 2)
		if w := p.waits(); !strings.Contains(w, "remove the old root") {
			t.Errorf("it waits for %s", w)
		}
		// Reverted files do not reactivate the old issuer, and their server does not become the leader.
		p.change("a", p.old, p.old.Root, p.new.Root)
		p.advance("a", 1)
		if a.k.Election.TakeLease(t.Context()) {
			t.Error("it drives by former files")
		}
		p.advance("b", 3)
		p.expect("former files", document.PhaseReissue, p.new, 2)
		p.change("a", p.new, p.old.Root, p.new.Root)
		p.advance("a", 90)
		p.expect("long after", document.PhaseReissue, p.new, 2)

		// Step 3, on the leader.
		p.change("a", p.new, p.new.Root)
		if p.refused["a"] != nil {
			t.Fatal(p.refused["a"])
		}
		p.advance("a", 4)
		p.expect("the third step", "", p.new, 1)
		if past := p.state().Past; len(past) != 1 || past[0].Outcome != document.OutcomeDone || past[0].Reason != document.ReasonFiles {
			t.Errorf("%+v", past)
		}

		// The other server still has the old root in its files. Neither leading nor restarting brings that root back.
		p.advance("b", 3)
		b = p.restart("b")
		p.advance("b", 3)
		p.expect("the old root in a file", "", p.new, 1)
		if !strings.Contains(b.log.String(), "remove it from the root file") {
			t.Errorf("its log does not say so:\n%s", b.log)
		}
		p.change("b", p.new, p.new.Root)
		p.advance("b", 2)
		p.expect("in the end", "", p.new, 1)
	})
}

// Until it signs, an added root can be withdrawn through the files or by an admin, and added again later. Files that
// never had it do not withdraw it.
func TestD7AddedRootCanBeWithdrawn(t *testing.T) {
	bubble(t, func(t *testing.T) {
		p := newPluggedReplicas(t, "a b")
		p.makeLeader("a")
		p.change("a", p.old, p.old.Root, p.new.Root)
		p.advance("a", 3)
		p.expect("added", document.PhaseDistribute, p.old, 2)
		p.advance("b", 3) // its files never had it
		p.expect("at the other", document.PhaseDistribute, p.old, 2)
		p.change("a", p.old, p.old.Root)
		p.advance("b", 2)
		p.expect("taken back, at who does not drive", document.PhaseDistribute, p.old, 2)
		p.advance("a", 3)
		p.expect("taken back", "", p.old, 1)
		p.all["a"].audited(t, `"actor":"files"`, "was removed from the issuer files")

		p.change("a", p.old, p.old.Root, p.new.Root)
		p.advance("a", 3)
		p.expect("added again", document.PhaseDistribute, p.old, 2)
		if err := p.all["b"].m.Commands.Change(t.Context(), "test", Change{What: "abort"}); err != nil {
			t.Fatal(err)
		}
		p.advance("a", 3)
		p.expect("aborted, and in the file still", "", p.old, 1)
		a := p.restart("a")
		p.advance("a", 3)
		p.expect("after a start", "", p.old, 1)
		if !strings.Contains(a.log.String(), "which was aborted: remove it from the root file") {
			t.Errorf("its log does not say so:\n%s", a.log)
		}
		p.change("a", p.old, p.old.Root)
		p.change("a", p.old, p.old.Root, p.new.Root)
		p.advance("a", 3)
		p.expect("taken out and added", document.PhaseDistribute, p.old, 2)
	})
}

// cert-manager renews issuers regardless of rotations. An issuer that is renewed under the same root during a root
// rotation is activated as usual, and the rotation continues with it.
func TestD7IssuerUnderTheSameRootDuringASwap(t *testing.T) {
	bubble(t, func(t *testing.T) {
		p := newPluggedReplicas(t, "a")
		p.makeLeader("a")
		p.change("a", p.old, p.old.Root, p.new.Root)
		p.advance("a", 3)
		under := func(made *ca.Created) *ca.Created {
			next := *made
			root := must(ca.NewIssuer(ca.IssuerConfig{
				Domain: td, Key: made.RootKey, Chain: []*x509.Certificate{made.Root}, LogID: ca.MinLogID, Log: p.log, Bundle: must(trust.NewBundle(td, 1, []*x509.Certificate{made.Root})),
			}))
			var err error
			next.Issuer, next.IssuerKey, err = root.NewIssuer(t.Context(), 4000*time.Hour, audit.Requester{})
			if err != nil {
				t.Fatal(err)
			}
			return &next
		}
		second := under(p.old)
		p.change("a", second, p.old.Root, p.new.Root)
		p.advance("a", 3)
		p.expect("renewed", document.PhaseDistribute, second, 2)
		if r := p.state().Rotation; r.FromIssuer != pki.ID(second.Issuer) || r.ToIssuer != "" {
			t.Errorf("%+v", r)
		}
		p.change("a", p.new, p.old.Root, p.new.Root)
		p.advance("a", 4)
		p.expect("the new one", document.PhaseReissue, p.new, 2)
		third := under(p.new)
		p.change("a", third, p.old.Root, p.new.Root)
		p.advance("a", 3)
		p.expect("renewed again", document.PhaseReissue, third, 2)
		if r := p.state().Rotation; r.ToIssuer != pki.ID(third.Issuer) {
			t.Errorf("%+v", r)
		}
		p.change("a", third, p.new.Root)
		p.advance("a", 90)
		p.expect("in the end", "", third, 1)
	})
}

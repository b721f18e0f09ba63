package authority

import (
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/durable/durabletest"
)

// rotating starts a rotation in the document, as package rotate/phases does.
func rotating(t *testing.T, k *Manager, kind document.AuthorityKind) {
	t.Helper()
	err := k.Change(t.Context(), func(next *document.Document) error {
		from, err := next.Active(k.config.Domain, document.KindIssuer)
		if err != nil {
			return err
		}
		r := &document.Rotation{
			ID: "0123456789abcdef", Kind: kind, Reason: document.ReasonRequested, Actor: "test", FromIssuer: from.ID, Phase: document.PhasePrepare,
			Started: time.Now(), Since: time.Now(), Version: next.Version, NotBefore: time.Now().Add(time.Hour),
		}
		if kind == document.KindRoot {
			r.FromRoot = from.RootID()
		}
		next.State(k.config.Domain).Rotation = r
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// TestD4UnconfirmedReplicaSignsNothingThatOutlivesItsRoot checks that a replica that cannot reach the store during a
// root rotation caps its leaves at the earliest time the old root can be removed, and stops issuing shortly before that
// time.
func TestD4UnconfirmedReplicaSignsNothingThatOutlivesItsRoot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, r := record(quick(t, t.TempDir()))
		if _, err := Init(t.Context(), c, "test"); err != nil {
			t.Fatal(err)
		}
		k := openAsLeader(t, c)
		rotating(t, k, document.KindRoot)
		last := k.Document().Domains["cluster.local"].Rotation.NotBefore
		begun := time.Now()
		life := func(want time.Duration) {
			t.Helper()
			k.Refresh(t.Context())
			cert := issue(t, k)
			if got := time.Until(cert.NotAfter); got > want || got < want-2*time.Second {
				t.Errorf("after %s a leaf lives for %s, want %s", time.Since(begun), got, want)
			}
		}
		life(time.Hour)
		time.Sleep(10 * time.Minute)
		life(time.Hour) // the store has just confirmed the document
		r.down.Store(true)
		time.Sleep(30 * time.Second)
		life(time.Hour)
		time.Sleep(time.Second)
		life(time.Until(last))
		if all, err := k.CRLs.Signers(t.Context()); err != nil || all[0].Issuer == nil {
			t.Errorf("CRLs are signed as ever: %+v, %v", all, err)
		}
		time.Sleep(30 * time.Minute)
		life(time.Until(last))

		time.Sleep(time.Until(last) - time.Minute + time.Second)
		_, err := k.Signing.Issuer()
		if !errors.Is(err, ca.ErrNotReady) || !strings.Contains(err.Error(), "has not confirmed this server's authority document since") {
			t.Errorf("with less than a minute left: %v", err)
		}
		time.Sleep(24 * time.Hour) // simulates a process that is suspended and resumes
		if _, err := k.Signing.Issuer(); !errors.Is(err, ca.ErrNotReady) {
			t.Errorf("a day later: %v", err)
		}
		r.down.Store(false)
		life(time.Hour)

		// The cap does not apply unless the rotation is about to replace this issuer's root.
		for name, change := range map[string]func(*document.Rotation){
			"the rotation of an issuer": func(r *document.Rotation) {
				r.Kind = document.KindIssuer
				r.FromRoot = ""
			},
			"another root's":         func(r *document.Rotation) { r.FromRoot = "aa" },
			"one that was activated": func(r *document.Rotation) { r.Phase = document.PhaseReissue },
		} {
			if err := k.Change(t.Context(), func(next *document.Document) error { change(next.State(c.Domain).Rotation); return nil }); err != nil {
				t.Fatal(err)
			}
			r.down.Store(true)
			time.Sleep(time.Minute)
			if _, err := k.Signing.Issuer(); err != nil {
				t.Errorf("%s: %v", name, err)
			}
			r.down.Store(false)
			rotating(t, k, document.KindRoot)
		}

		// Issuance continues if the store fails after a rotation has started but before the leader's first step.
		begun = time.Now()
		if err := k.Change(t.Context(), func(next *document.Document) error {
			next.State(c.Domain).Rotation.Since = begun
			next.State(c.Domain).Rotation.NotBefore = time.Time{}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		r.down.Store(true)
		time.Sleep(10 * time.Minute)
		life(50 * time.Minute)
		time.Sleep(50 * time.Minute)
		if _, err := k.Signing.Issuer(); !errors.Is(err, ca.ErrNotReady) {
			t.Errorf("an hour after the start: %v", err)
		}
	})
}

// TestSuccessorsAreMadeOnceAndWait checks that Successors.Make is idempotent, and adds an issuer, or a root with its
// issuer, in one document change with the configured lifetimes. The prepared issuer signs only CRLs.
func TestSuccessorsAreMadeOnceAndWait(t *testing.T) {
	for name, st := range stores(t) {
		for _, kind := range []document.AuthorityKind{document.KindRoot, document.KindIssuer} {
			test := func(t *testing.T) {
				c := quick(t, t.TempDir())
				c.Keys = st
				c.KeyType = ca.P256
				c.RootTTL = 100 * time.Hour
				c.IssuerTTL = 10 * time.Hour
				if _, err := Init(t.Context(), c, "test"); err != nil {
					t.Fatal(err)
				}
				k := openAsLeader(t, c)
				old := k.Document()
				rotating(t, k, kind)
				if err := k.Successors.Make(t.Context(), "of another"); err != nil || k.Document().Version != old.Version+1 {
					t.Errorf("another rotation's: %v, version %d", err, k.Document().Version)
				}
				for range 2 {
					if err := k.Successors.Make(t.Context(), "0123456789abcdef"); err != nil {
						t.Fatal(err)
					}
				}
				doc := k.Document()
				state := doc.Domains["cluster.local"]
				r := state.Rotation
				was, err := old.Bundle(c.Domain)
				if err != nil {
					t.Fatal(err)
				}
				if doc.Version != old.Version+2 || state.Generation != was.Generation()+1 {
					t.Errorf("version %d after %d, generation %d after %d", doc.Version, old.Version, state.Generation, was.Generation())
				}
				issuer := state.Authorities.Get(document.KindIssuer, r.ToIssuer)
				if issuer == nil || issuer.State != document.StatePrepared || !issuer.HasKey() || len(state.Authorities) != map[document.AuthorityKind]int{document.KindRoot: 4, document.KindIssuer: 3}[kind] {
					t.Fatalf("issuer %+v of %d authorities", issuer, len(state.Authorities))
				}
				lives := func(x *document.Authority, want time.Duration) {
					t.Helper()
					cert, err := x.X509()
					if err != nil {
						t.Fatal(err)
					}
					if d := time.Until(cert.NotAfter); d > want || d < want-time.Minute {
						t.Errorf("%s %s lives for %s", x.Kind, x.ID, d)
					}
				}
				lives(issuer, 10*time.Hour)
				if kind == document.KindRoot {
					root := state.Authorities.Get(document.KindRoot, r.ToRoot)
					if root == nil || root.State != document.StatePrepared || !root.HasKey() || issuer.RootID() != root.ID {
						t.Fatalf("root %+v above %s", root, issuer.RootID())
					}
					lives(root, 100*time.Hour)
				} else if r.ToRoot != "" || issuer.RootID() != state.Authorities.Get(document.KindIssuer, r.FromIssuer).RootID() {
					t.Errorf("it is under root %s, and a root was made: %q", issuer.RootID(), r.ToRoot)
				}
				signs, err := k.Signing.Issuer()
				if err != nil || signs.SKI() != r.FromIssuer || signs.Bundle().Generation() != state.Generation {
					t.Errorf("issuer %s signs, with generation %d: %v", signs.SKI(), signs.Bundle().Generation(), err)
				}
				issue(t, k)
				if all, err := k.CRLs.Signers(t.Context()); err != nil || len(all) != 2 || all[1].Issuer == nil || all[1].ID != r.ToIssuer {
					t.Errorf("CRLs are signed by %+v, %v", all, err)
				}
				if doc.Prepared(c.Domain) != nil {
					t.Error("it passes for one that signs as soon as its CRL is out")
				}
				again := open(t, c)
				if err := again.HoldsPrepared(t.Context()); err != nil {
					t.Errorf("after a restart: %v", err)
				}
			}
			// In real time, deriving keys from a passphrase could outlast the lease.
			t.Run(fmt.Sprint(name, " ", kind), func(t *testing.T) { synctest.Test(t, test) })
		}
	}
}

// TestSuccessorsFaultsAtEachStep checks that the document stays usable after each kind of fault at each step of
// Successors.Make, and that a retry prepares the successors.
func TestSuccessorsFaultsAtEachStep(t *testing.T) {
	for _, kind := range []document.AuthorityKind{document.KindRoot, document.KindIssuer} {
		one := func(t *testing.T, n int, mode durabletest.Mode) int {
			dir := t.TempDir()
			c := quick(t, dir)
			if _, err := Init(t.Context(), c, "test"); err != nil {
				t.Fatal(err)
			}
			k := openAsLeader(t, c)
			rotating(t, k, kind)
			d := durabletest.Watch(t, dir)
			d.FailAt(n, mode)
			err := k.Successors.Make(t.Context(), "0123456789abcdef")
			steps := d.Steps()
			name := fmt.Sprintf("%s: %s (%v)", kind, d.Failed(), err)
			confirmed := k.Document().Version
			before := stored(t, k)
			d.FailAt(-1, "")
			if d.Dead() {
				dir = d.Copy()
				c = quick(t, dir)
			}
			checkConsistent(t, name, dir, c, confirmed, before)
			if d.Dead() {
				k = openAsLeader(t, c)
			}
			if err := k.Successors.Make(t.Context(), "0123456789abcdef"); err != nil {
				t.Errorf("%s: the next try: %v", name, err)
			}
			state := k.Document().Domains["cluster.local"]
			issuer := state.Authorities.Get(document.KindIssuer, state.Rotation.ToIssuer)
			if issuer == nil || issuer.State != document.StatePrepared || (kind == document.KindRoot && state.Authorities.Get(document.KindRoot, issuer.RootID()).State != document.StatePrepared) {
				t.Errorf("%s: there is %+v", name, issuer)
			}
			issue(t, k)
			return steps
		}
		total := one(t, -1, "")
		if total < 3 {
			t.Errorf("%s: only %d steps were seen", kind, total)
		}
		for n := range total + 1 {
			for _, mode := range durabletest.Modes {
				t.Run(fmt.Sprint(kind, " ", n, " ", mode), func(t *testing.T) { one(t, n, mode) })
			}
		}
	}
}

// TestIssuerIsRenewedWhileItsRootRotates checks that the active issuer is renewed under the old root during a root
// rotation, which may outlast it. The rotation's own successor stays prepared.
func TestIssuerIsRenewedWhileItsRootRotates(t *testing.T) {
	c := quick(t, t.TempDir())
	if _, err := Init(t.Context(), c, "test"); err != nil {
		t.Fatal(err)
	}
	k := openAsLeader(t, c)
	k.Renewer.Staged()
	begin := k.Signing.issuer.Load().Certificate().NotBefore
	const day = 24 * time.Hour
	k.Renewer.reconcile(t.Context(), begin.Add(4*day))
	if k.Document().Prepared(c.Domain) != nil {
		t.Error("whoever stages rotations prepares issuers; this one did")
	}
	rotating(t, k, document.KindRoot)
	if err := k.Successors.Make(t.Context(), "0123456789abcdef"); err != nil {
		t.Fatal(err)
	}
	r := k.Document().Domains["cluster.local"].Rotation
	k.Renewer.reconcile(t.Context(), begin.Add(4*day))
	next := k.Document().Prepared(c.Domain)
	if next == nil || next.ID == r.ToIssuer || next.RootID() != r.FromRoot {
		t.Fatalf("past half of its life the issuer has the successor %+v", next)
	}
	if err := k.HoldsPrepared(t.Context()); err != nil {
		t.Error(err)
	}
	if all, err := k.CRLs.Signers(t.Context()); err != nil || len(all) != 3 {
		t.Errorf("%d issuers sign CRLs, %v", len(all), err)
	}
	k.Renewer.reconcile(t.Context(), begin.Add(6*day+12*time.Hour))
	state := k.Document().Domains["cluster.local"]
	if now := k.Signing.issuer.Load().SKI(); now != next.ID || state.Rotation.FromIssuer != next.ID || state.Rotation.ToIssuer != r.ToIssuer {
		t.Errorf("%s signs; the rotation goes from %s to %s", now, state.Rotation.FromIssuer, state.Rotation.ToIssuer)
	}
	if x := state.Authorities.Get(document.KindIssuer, r.ToIssuer); x == nil || x.State != document.StatePrepared {
		t.Errorf("the rotation's successor is %+v", x)
	}
	if leaving := state.Succession().Leaving(); len(leaving) != 2 {
		t.Errorf("%v leave", leaving)
	}
	issue(t, k)

	// An issuer prepared under the old root is never activated once the new root is active.
	k.Renewer.reconcile(t.Context(), k.Signing.issuer.Load().Certificate().NotBefore.Add(4*day))
	if k.Document().Prepared(c.Domain) == nil {
		t.Fatal("nothing is prepared")
	}
	err := k.Change(t.Context(), func(next *document.Document) error {
		s := next.State(c.Domain)
		for _, x := range []*document.Authority{s.Authorities.Get(document.KindRoot, r.FromRoot), s.Authorities.Get(document.KindIssuer, s.Rotation.FromIssuer)} {
			x.State = document.StateRetiring
		}
		for _, x := range []*document.Authority{s.Authorities.Get(document.KindRoot, r.ToRoot), s.Authorities.Get(document.KindIssuer, r.ToIssuer)} {
			x.State = document.StateActive
		}
		s.Rotation.Phase = document.PhaseActivate
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	k.Renewer.reconcile(t.Context(), k.Signing.issuer.Load().Certificate().NotAfter.Add(-time.Minute))
	if now := k.Signing.issuer.Load().SKI(); now != r.ToIssuer || k.Document().Prepared(c.Domain) != nil {
		t.Errorf("%s signs, %+v waits", now, k.Document().Prepared(c.Domain))
	}
}

// TestImportRenewsThePredecessor checks that an import during a root rotation replaces the rotation's outgoing issuer,
// since a rotation may outlast an issuer.
func TestImportRenewsThePredecessor(t *testing.T) {
	root, rootCert := parentCA(t)
	c := quick(t, t.TempDir())
	c.Roots = []*x509.Certificate{rootCert}
	if _, err := Init(t.Context(), c, "test"); err != nil {
		t.Fatal(err)
	}
	k, err := load(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	bring := func() error {
		der, err := k.Requests.ForAdmin(t.Context(), "test", "", false)
		if err != nil {
			return err
		}
		return k.Importer.Import(t.Context(), "test", []*x509.Certificate{answer(t, root, der, time.Hour)})
	}
	if err := bring(); err != nil {
		t.Fatal(err)
	}
	rotating(t, k, document.KindRoot)
	first := k.Signing.InUse().SKI()
	if err := bring(); err != nil {
		t.Fatal(err)
	}
	if r := k.Document().Rotating(c.Domain); r.FromIssuer == first || r.FromIssuer != k.Signing.InUse().SKI() {
		t.Errorf("issuer %s signs in rotation %+v", k.Signing.InUse().SKI(), r)
	}
	if err := k.Sources.Rotatable(document.KindIssuer); err == nil || !strings.Contains(err.Error(), "chancery authority csr") {
		t.Errorf("rotating the issuer: %v", err)
	}
}

func TestAPreparedIssuerDoesNotUndoARootRotation(t *testing.T) {
	c := quick(t, t.TempDir())
	if _, err := Init(t.Context(), c, "test"); err != nil {
		t.Fatal(err)
	}
	k := openAsLeader(t, c)
	rotating(t, k, document.KindRoot)
	if err := errors.Join(k.Successors.Make(t.Context(), "0123456789abcdef"), k.Renewer.prepare(t.Context())); err != nil {
		t.Fatal(err)
	}
	late := k.Document().Prepared(c.Domain).ID
	successor := k.Document().Of(c.Domain).Rotation.ToIssuer
	if err := k.Change(t.Context(), func(next *document.Document) error {
		state := next.State(c.Domain)
		state.Authorities.Activate(document.KindRoot, state.Rotation.ToRoot, time.Now())
		state.Authorities.Activate(document.KindIssuer, successor, time.Now())
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	if err := k.Activator.activate(t.Context(), k.ChangeAsLeader, late); err == nil || k.Signing.issuer.Load().SKI() != successor {
		t.Errorf("issuer %s signs in place of the successor: %v", k.Signing.issuer.Load().SKI(), err)
	}
}

package authority

import (
	"context"
	"crypto/x509"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const oneDay = 24 * time.Hour

// secretsConfig returns the config of a new CA that signs Secrets for 90 days.
func secretsConfig(t *testing.T, roots ...*x509.Certificate) Config {
	c := setup(t, t.TempDir())
	c.Secrets = c.Profiles[0].ForSecrets(ca.LeafTTLLimit)
	c.Roots = roots
	c.Parented = len(roots) > 0
	pkitest.Must(Init(t.Context(), c, "test"))
	return c
}

// reconcileSecrets does the leader's work until the issuers of Secrets have taken every step that is due.
func reconcileSecrets(t *testing.T, k *Manager) {
	t.Helper()
	k.Refresh(t.Context())
	lead(t, k)
	k.Reconcile(t.Context())
	for range 2 {
		k.SecretRenewer.reconcile(t.Context(), time.Now())
	}
}

func secretSigner(t *testing.T, k *Manager, current string) (SecretSigner, error) {
	return k.Secrets.For(t.Context(), pkitest.Must(ca.SecretID(k.CurrentDomain(), "shop", "db")), current)
}

// signSecret returns a certificate with the longest lifetime, and its signer.
func signSecret(t *testing.T, k *Manager) (*ca.Certificate, SecretSigner) {
	t.Helper()
	s, err := secretSigner(t, k, "")
	if err != nil {
		t.Fatal(err)
	}
	request := ca.Request{ID: s.ID, PublicKey: pkitest.NewKey().Public()}
	token := pkitest.Must(s.Issuer.Prepare(k.Secrets.Profile(), request))
	return pkitest.Must(s.Issuer.Issue(t.Context(), token)), s
}

func signsCRL(t *testing.T, k *Manager, issuer string) bool {
	return slices.ContainsFunc(pkitest.Must(k.CRLs.Signers(t.Context())), func(s CRLSigner) bool {
		return s.ID == issuer && s.Issuer != nil && s.MaxTTL == ca.DefaultMaxTTL
	})
}

// Over a year, every certificate lasts 90 days and has a CRL until it expires, also after the feature is turned off.
// The issuer of SVIDs keeps its lifetime.
func TestSecretsLast90DaysThroughAYear(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := secretsConfig(t)
		k := open(t, c)
		var all []*ca.Certificate
		issuers := map[string]bool{}
		for day := range 365 {
			if day == 265 {
				c.Secrets = nil
				k = open(t, c)
			}
			reconcileSecrets(t, k)
			if c.Secrets != nil {
				cert, _ := signSecret(t, k)
				if left := time.Until(cert.NotAfter); left < ca.LeafTTLLimit-time.Second {
					t.Fatalf("on day %d, a certificate lasts %s", day, left)
				}
				all = append(all, cert)
				issuers[cert.Issuer.SKI()] = true
			}
			last := map[string]time.Time{}
			for _, cert := range all {
				last[cert.Issuer.SKI()] = cert.NotAfter
			}
			for issuer, expiry := range last {
				if time.Now().Before(expiry) && !signsCRL(t, k, issuer) {
					t.Fatalf("on day %d, issuer %s has no CRL, but a certificate until %s", day, issuer, expiry)
				}
			}
			svids := k.Signing.InUse()
			if pki.Lifetime(svids.Certificate()) > ca.DefaultIssuerTTL+time.Hour || issuers[svids.SKI()] {
				t.Fatalf("on day %d, the issuer of SVIDs lasts until %s, or has signed a Secret", day, svids.NotAfter())
			}
			time.Sleep(oneDay)
		}
		state := k.Document().Of(c.Domain)
		signs := func(a document.Authority) bool { return a.State == document.StateSecrets }
		if len(issuers) != 4 || slices.ContainsFunc(state.Authorities, signs) {
			t.Errorf("%d issuers have signed, want 4; the state has %+v", len(issuers), state.Authorities)
		}
	})
}

func TestSecretIssuerSignsOnlyAfterItsCRL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := secretsConfig(t)
		k := open(t, c)
		undistributed := errors.New("a replica lacks it")
		k.Activator.Announce(func(context.Context) error { return undistributed })
		reconcileSecrets(t, k)
		if _, err := secretSigner(t, k, ""); !errors.Is(err, ca.ErrNotReady) {
			t.Fatalf("before the CRL is distributed: %v", err)
		}
		time.Sleep(secretsPatience)
		reconcileSecrets(t, k)
		cert, s := signSecret(t, k)
		if cert.Issuer.SKI() != k.Signing.InUse().SKI() || !strings.Contains(s.Limit, "CRL") {
			t.Fatalf("after a while, issuer %s signs, because %s", cert.Issuer.SKI(), s.Limit)
		}
		undistributed = nil
		reconcileSecrets(t, k)
		cert, _ = signSecret(t, k)
		if time.Until(cert.NotAfter) < 89*oneDay {
			t.Errorf("the certificate expires at %s", cert.NotAfter)
		}

		// The loss of this replica's log matters until that certificate expires, and the loss of another's for a day.
		lost := *c.Own(k.Document())
		lost.DeclaredDead = new(time.Now().Add(time.Second))
		other := document.LogState{DeclaredDead: lost.DeclaredDead}
		own := k.LastExpiry(k.Document(), &lost)
		if own.Before(cert.NotAfter) || own.After(cert.NotAfter.Add(2*oneDay)) {
			t.Errorf("its log matters until %s, and the certificate expires at %s", own, cert.NotAfter)
		}
		if until := k.LastExpiry(k.Document(), &other); time.Until(until) > 2*oneDay {
			t.Errorf("another log matters until %s", until)
		}
	})
}

func TestSecretsWaitForTheirFormat(t *testing.T) {
	c := secretsConfig(t)
	k := openAsLeader(t, c)
	lower := func(next *document.Document) error {
		next.Format = document.FormatSecrets - 1
		return nil
	}
	if err := k.Change(t.Context(), lower); err != nil {
		t.Fatal(err)
	}
	before := k.Document().Version
	reconcileSecrets(t, k)
	if _, err := secretSigner(t, k, ""); !errors.Is(err, ErrSecretsFormat) || k.Document().Version != before {
		t.Errorf("got %v, and the state went from version %d to %d", err, before, k.Document().Version)
	}
	k = openAsLeader(t, secretsConfig(t))
	reconcileSecrets(t, k)
	if err := k.Change(t.Context(), lower); err == nil {
		t.Error("an issuer of Secrets was stored in the earlier format")
	}
}

// While failures hold a rotation, a Secret stays on its side, and a new one gets the old root.
func TestSecretsFollowAHeldRotation(t *testing.T) {
	c := secretsConfig(t)
	k := openAsLeader(t, c)
	reconcileSecrets(t, k)
	old, _ := signSecret(t, k)
	change := func(f func(*document.DomainState, *document.Rotation)) {
		t.Helper()
		err := k.Change(t.Context(), func(next *document.Document) error {
			f(next.State(c.Domain), next.Rotating(c.Domain))
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	change(func(s *document.DomainState, _ *document.Rotation) {
		s.Rotation = &document.Rotation{
			ID: "1", Kind: document.KindRoot, Phase: document.PhasePrepare, FromIssuer: k.Signing.InUse().SKI(),
			FromRoot: pki.ID(old.Issuer.Path()[1]),
		}
	})
	if err := k.Successors.Make(t.Context(), "1"); err != nil {
		t.Fatal(err)
	}
	generation := k.Document().Of(c.Domain).Generation
	reconcileSecrets(t, k)
	if cert, s := signSecret(t, k); cert.Issuer.SKI() != old.Issuer.SKI() || len(s.Roots) != 2 {
		t.Errorf("before the new root signs, issuer %s does, with %d roots", cert.Issuer.SKI(), len(s.Roots))
	}
	if k.Document().Of(c.Domain).Generation == generation {
		t.Error("the gates would not wait for the CRL of the new issuer of Secrets")
	}
	change(func(s *document.DomainState, r *document.Rotation) {
		s.Authorities.Activate(document.KindRoot, r.ToRoot, time.Now())
		s.Authorities.Activate(document.KindIssuer, r.ToIssuer, time.Now())
		r.Phase = document.PhaseReissue
	})
	moved, _ := signSecret(t, k)
	if moved.Issuer.SKI() == old.Issuer.SKI() || time.Until(moved.NotAfter) < 89*oneDay {
		t.Fatalf("in reissue, issuer %s signs until %s", moved.Issuer.SKI(), moved.NotAfter)
	}
	change(func(_ *document.DomainState, r *document.Rotation) {
		r.Held = true
		r.Paused = new(time.Now())
	})
	for current, want := range map[string]*ca.Certificate{"": old, old.Issuer.SKI(): old, moved.Issuer.SKI(): moved} {
		if s, err := secretSigner(t, k, current); err != nil || s.Issuer.SKI() != want.Issuer.SKI() {
			t.Errorf("a Secret of issuer %q does not get issuer %s: %v", current, want.Issuer.SKI(), err)
		}
	}
}

// A parent CA may refuse a long issuer, or shorten it. The Secret then gets a shorter certificate, with the reason.
func TestSecretsUnderAParent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		root, cert := parentCA(t)
		k := open(t, secretsConfig(t, cert))
		der := pkitest.Must(k.Requests.ForAdmin(t.Context(), "test", "", false))
		chain := []*x509.Certificate{answer(t, root, der, 7*oneDay)}
		if err := k.Importer.Import(t.Context(), "test", chain); err != nil {
			t.Fatal(err)
		}
		check := func(lifetime time.Duration, why string) {
			t.Helper()
			reconcileSecrets(t, k)
			got, s := signSecret(t, k)
			if (time.Until(got.NotAfter)-lifetime).Abs() > 3*time.Hour || !strings.Contains(s.Limit, why) {
				t.Errorf("got %s, because %s; want %s, because of %q", time.Until(got.NotAfter), s.Limit, lifetime, why)
			}
		}
		check(7*oneDay, "parent.lifetime")
		var granted time.Duration
		asked := 0
		k.SecretRenewer.UseParent(func(_ context.Context, csr []byte, ttl time.Duration) ([]*x509.Certificate, error) {
			if asked++; granted == 0 || ttl != 180*oneDay {
				return nil, errors.New("the role's limit is exceeded")
			}
			return []*x509.Certificate{answer(t, root, csr, granted)}, nil
		})
		check(7*oneDay, "the role's limit")
		granted = 30 * oneDay
		time.Sleep(time.Hour)
		check(30*oneDay, "the parent CA")
		time.Sleep(time.Hour)
		check(30*oneDay, "the parent CA")
		if asked != 2 {
			t.Errorf("the parent was asked %d times, want 2", asked)
		}
	})
}

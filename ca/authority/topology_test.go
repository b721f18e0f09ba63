package authority

import (
	"crypto/x509"
	"encoding/hex"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

type cas = []*pkitest.CA

// existing is a Manager with plugged-in files.
type existing struct {
	*Manager
	t *testing.T
	c Config
}

func newExisting(t *testing.T, chain cas, roots ...*pkitest.CA) *existing {
	e := &existing{t: t, c: setup(t, t.TempDir())}
	e.c.Plugged = &Plugged{Dir: t.TempDir(), Layout: plugged.CACerts}
	e.c.Profiles = []*ca.Profile{ca.ServerProfile()}
	e.write(chain, roots...)
	return e
}

func adoptExisting(t *testing.T, chain cas, roots ...*pkitest.CA) *existing {
	e := newExisting(t, chain, roots...)
	if _, err := Init(t.Context(), e.c, "test"); err != nil {
		t.Fatal(err)
	}
	e.Manager = openAsLeader(t, e.c)
	return e
}

func (e *existing) write(chain cas, roots ...*pkitest.CA) {
	for name, text := range pkitest.CACerts(chain, roots...) {
		if err := os.WriteFile(filepath.Join(e.c.Plugged.Dir, name), []byte(text), 0o600); err != nil {
			e.t.Fatal(err)
		}
	}
}

func (e *existing) change(chain cas, roots ...*pkitest.CA) error {
	e.write(chain, roots...)
	err := e.Files.Take(e.t.Context(), pkitest.Must(plugged.Read(e.c.Plugged.Dir, plugged.CACerts)))
	e.Reconcile(e.t.Context())
	return err
}

// expect checks the chain that leaves get, the roots, and the root that a rotation would replace.
func (e *existing) expect(chain cas, roots ...*pkitest.CA) {
	e.t.Helper()
	issuer, err := e.Signing.Issuer()
	if err != nil {
		e.t.Fatal(err)
	}
	if string(trust.EncodeCertificates(issuer.Chain()...)) != pkitest.PEM(chain...) {
		e.t.Errorf("leaves get another chain, of %d certificates", len(issuer.Chain()))
	}
	b := issuer.Bundle()
	if len(b.Roots()) != len(roots) || slices.ContainsFunc(roots, func(r *pkitest.CA) bool { return !b.HasRoot(r.Cert) }) {
		e.t.Errorf("the bundle has other roots: %d, want %d", len(b.Roots()), len(roots))
	}
	if root, err := e.Document().Active(e.c.Domain, document.KindRoot); err != nil || root.ID != pki.ID(roots[0].Cert) {
		e.t.Errorf("the active root is not %q: %v", roots[0].Cert.Subject, err)
	}
}

func (e *existing) follows(chain cas, roots ...*pkitest.CA) {
	e.t.Helper()
	if err := e.change(chain, roots...); err != nil {
		e.t.Fatal(err)
	}
}

func TestRootsInAnyOrder(t *testing.T) {
	root := pkitest.New(t, "root", nil)
	spare := pkitest.New(t, "spare", nil)
	renewed := pkitest.New(t, "", nil, pkitest.Renews(root))
	issuer := pkitest.New(t, "issuer", root)
	for _, roots := range []cas{{root, renewed, spare}, {spare, renewed, root}, {spare, issuer, root, spare, renewed}} {
		adoptExisting(t, cas{issuer}, roots...).expect(cas{issuer}, renewed, spare)
	}
}

func TestRemovedRootStaysWhileItsLeavesAreValid(t *testing.T) {
	root := pkitest.New(t, "root", nil)
	spare := pkitest.New(t, "spare", nil)
	first := cas{pkitest.New(t, "first", root)}
	second := cas{pkitest.New(t, "second", spare)}
	e := adoptExisting(t, first, spare, root)
	e.follows(second, spare)
	e.expect(second, spare, root)
	if err := e.Renewer.adopter.reconcile(t.Context(), e.Document(), time.Now().Add(ca.DefaultMaxTTL+time.Minute)); err != nil {
		t.Fatal(err)
	}
	e.expect(second, spare)
}

func TestRenewalThatBreaksLeavesWaitsForARotation(t *testing.T) {
	root := pkitest.New(t, "root", nil)
	otherID := pkitest.New(t, "", nil, pkitest.Renews(root), func(s *pkitest.Spec) { s.SubjectKeyId = []byte("other") })
	issuer := cas{pkitest.New(t, "issuer", root)}
	for _, c := range []struct{ before, after, sent cas }{
		{issuer, cas{pkitest.New(t, "next issuer", otherID)}, issuer},
		{cas{root}, cas{otherID}, nil},
	} {
		e := adoptExisting(t, c.before, root)
		e.follows(c.after, otherID)
		e.expect(c.sent, root)
	}
}

func TestRenewedMiddleCAIsUsed(t *testing.T) {
	root := pkitest.New(t, "root", nil)
	middle := pkitest.New(t, "middle", root)
	issuer := pkitest.New(t, "issuer", middle, func(s *pkitest.Spec) { s.NotAfter = time.Now().AddDate(0, 1, 0) })
	renewed := pkitest.New(t, "", root, pkitest.Renews(middle))
	e := adoptExisting(t, cas{issuer, middle}, root)
	e.follows(cas{issuer, renewed}, root)
	e.expect(cas{issuer, renewed}, root)
}

func TestRenewedRootIsNotReplacedByItsPredecessor(t *testing.T) {
	root := pkitest.New(t, "root", nil)
	renewed := pkitest.New(t, "", nil, pkitest.Renews(root))
	e := adoptExisting(t, cas{root}, root)
	e.follows(cas{renewed}, renewed)
	e.follows(cas{root}, root) // as on a replica whose files lag
	e.expect(nil, renewed)
}

func TestStartWithAWrongRootFileIsReported(t *testing.T) {
	root := pkitest.New(t, "root", nil)
	chain := cas{pkitest.New(t, "issuer", root)}
	e := adoptExisting(t, chain, root)
	e.write(chain, root, pkitest.New(t, "a", nil), pkitest.New(t, "b", nil))
	if err := open(t, e.c).Files.Err(); err == nil || !strings.Contains(err.Error(), "add one root at a time") {
		t.Errorf("got %v", err)
	}
}

// Older versions stored no chain, took IDs from key identifiers alone, and adopted each entry of the root file.
func TestOlderDocumentsWithPluggedInFiles(t *testing.T) {
	root := pkitest.New(t, "root", nil, func(s *pkitest.Spec) { s.NoSKI = true })
	renewed := pkitest.New(t, "", nil, pkitest.Renews(root), func(s *pkitest.Spec) { s.NoSKI = true })
	middle := pkitest.New(t, "middle", root)
	issuer := pkitest.New(t, "issuer", middle)
	next := pkitest.New(t, "next", middle)
	for name, c := range map[string]struct{ roots, sent, after cas }{
		"three tiers":               {cas{root}, cas{issuer, middle}, cas{root}},
		"a root and its renewal":    {cas{root, renewed}, cas{issuer, middle}, cas{renewed}},
		"the middle CA among roots": {cas{middle, root}, cas{issuer}, cas{middle, root}},
	} {
		t.Run(name, func(t *testing.T) {
			e := newExisting(t, cas{issuer, middle}, c.roots...)
			doc := document.New()
			state := doc.State(e.c.Domain)
			add := func(kind document.AuthorityKind, x *pkitest.CA, above []byte) {
				state.Generation++
				state.Authorities = append(state.Authorities, document.Authority{
					ID: hex.EncodeToString(x.Cert.SubjectKeyId), Kind: kind, State: document.StateActive, Generation: state.Generation,
					Certificate: pkitest.PEM(x), Root: hex.EncodeToString(above), Created: time.Now(),
				})
			}
			for _, r := range c.roots {
				add(document.KindRoot, r, nil)
			}
			add(document.KindIssuer, issuer, issuer.Cert.AuthorityKeyId)
			if err := e.c.Store.Create(t.Context(), 1, pkitest.Must(doc.Encode(e.c.Sealer))); err != nil {
				t.Fatal(err)
			}
			e.Manager = openAsLeader(t, e.c)
			e.Reconcile(t.Context())
			e.expect(c.sent, c.after...)
			if err := e.Files.Err(); err != nil {
				t.Error(err)
			}
			if err := e.Renewer.adopter.sync(e.Document().Clone(), e.Files.newest.Load(), time.Now()); err != replica.ErrUnchanged {
				t.Error("the document is updated again and again")
			}
			e.follows(cas{next, middle}, c.roots...)
			if in, err := e.Signing.Issuer(); err != nil || !in.Certificate().Equal(next.Cert) {
				t.Errorf("the next issuer is not used: %v", err)
			}
		})
	}
}

func TestImportUnderSeveralRootsAndARenewedOne(t *testing.T) {
	root := pkitest.New(t, "root", nil)
	spare := pkitest.New(t, "spare", nil)
	renewed := pkitest.New(t, "", nil, pkitest.Renews(root))
	middle := pkitest.New(t, "middle", root)
	e := &existing{t: t, c: setup(t, t.TempDir())}
	e.c.Roots = []*x509.Certificate{pkitest.New(t, "expired", nil, pkitest.Expired).Cert, spare.Cert, root.Cert}
	if _, err := Init(t.Context(), e.c, "test"); err != nil {
		t.Fatal(err)
	}
	for _, top := range (cas{root, renewed}) {
		csr := pkitest.Must(x509.ParseCertificateRequest(pkitest.Must(Request(t.Context(), e.c, "test", "", false))))
		template := pkitest.New(t, "issuer", middle).Cert
		template.SubjectKeyId = nil
		issuer := &pkitest.CA{Cert: pkitest.Sign(template, middle.Cert, csr.PublicKey, middle.Key)}
		if err := Import(t.Context(), e.c, "test", []*x509.Certificate{issuer.Cert, top.Cert, middle.Cert}); err != nil {
			t.Fatal(err)
		}
		e.Manager = open(t, e.c)
		e.expect(cas{issuer, middle}, top, spare)
	}
}

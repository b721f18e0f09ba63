package authority

import (
	"context"
	"crypto/x509"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// setup makes a real store, sealing key and audit log in a directory.
func setup(t *testing.T, dir string) Config {
	t.Helper()
	td, err := trust.ParseDomain("cluster.local")
	if err != nil {
		t.Fatal(err)
	}
	st, err := store.CreateSQLite(t.Context(), filepath.Join(dir, "state.db"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { st.Close() })
	sealer, err := keys.LoadSealer(filepath.Join(dir, "state.key"))
	if errors.Is(err, os.ErrNotExist) {
		sealer, err = keys.CreateSealer(filepath.Join(dir, "state.key"))
	}
	if err != nil {
		t.Fatal(err)
	}
	log, err := audit.Open(filepath.Join(dir, "audit.jsonl"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { log.Close() })
	p, err := ca.NewProfile("workload", ca.ProfileConfig{})
	if err != nil {
		t.Fatal(err)
	}
	return Config{Domain: td, Store: st, Sealer: sealer, Log: log, Logger: slog.New(slog.NewTextHandler(io.Discard, nil)), Profiles: []*ca.Profile{p, ca.ServerProfile()}}
}

// openAsLeader opens a server that is the leader.
func openAsLeader(t *testing.T, c Config) *Manager {
	t.Helper()
	k := open(t, c)
	lead(t, k)
	return k
}

func lead(t *testing.T, k *Manager) {
	t.Helper()
	if !k.Election.TakeLease(t.Context()) {
		t.Fatalf("replica %s does not drive", k.ReplicaName())
	}
}

func open(t *testing.T, c Config) *Manager {
	t.Helper()
	k, err := Open(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	return k
}

func TestInvariant11NoDocumentIsAnError(t *testing.T) {
	c := setup(t, t.TempDir())
	if _, err := Open(t.Context(), c); !errors.Is(err, store.ErrMissing) || !strings.Contains(err.Error(), "authority init") {
		t.Errorf("opening an empty store gave %v", err)
	}
	if _, err := Init(t.Context(), c, "test"); err != nil {
		t.Fatal(err)
	}
	if _, err := Init(t.Context(), c, "test"); !errors.Is(err, store.ErrConflict) {
		t.Errorf("a second init gave %v", err)
	}
	first := open(t, c).Document()
	if again := open(t, c).Document(); again.Version != 1 || len(again.Domains["cluster.local"].Authorities) != 2 || again.Logs[0].ID != first.Logs[0].ID {
		t.Errorf("the document changed by being opened: %+v", again)
	}
}

func TestD9DocumentIsAuthenticated(t *testing.T) {
	c := setup(t, t.TempDir())
	if _, err := Init(t.Context(), c, "test"); err != nil {
		t.Fatal(err)
	}
	data, version, err := c.Store.Load(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if strings.Contains(string(data), "PRIVATE KEY") {
		t.Error("the stored document holds a key in the clear")
	}
	changed := strings.Replace(string(data), `"active"`, `"active "`, 1)
	for name, tc := range map[string]struct {
		data    string
		version uint64
		want    string
	}{
		"a changed byte":          {changed, version, "was modified"},
		"an old version put back": {string(data), version + 1, "copied from elsewhere"},
		"cut off":                 {string(data[:len(data)/2]), version, "authority document"},
		"a field too many":        {`{"document":{},"mac":"","x":1}`, version, "unknown field"},
	} {
		if _, err := document.Decode([]byte(tc.data), tc.version, c.Sealer); err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s: %v", name, err)
		}
	}
	other, err := keys.CreateSealer(filepath.Join(t.TempDir(), "k"))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := document.Decode(data, version, other); err == nil {
		t.Error("another sealing key opened the document")
	}
}

func TestNewerFormatIsRefusedWithAClearMessage(t *testing.T) {
	c := setup(t, t.TempDir())
	doc := document.New()
	doc.Format = document.NewestFormat + 1
	data, err := doc.Encode(c.Sealer)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := document.Decode(data, 1, c.Sealer); err == nil || !strings.Contains(err.Error(), "use a newer one") {
		t.Errorf("got %v", err)
	}
}

// A sealed key cannot be moved to another authority or generation.
func TestD9SealedKeyIsBoundToItsAuthority(t *testing.T) {
	c := setup(t, t.TempDir())
	doc, err := Init(t.Context(), c, "test")
	if err != nil {
		t.Fatal(err)
	}
	as := doc.Domains["cluster.local"].Authorities
	as[1].Key = as[0].Key
	k, err := load(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := k.cache.Open(t.Context(), doc, &as[1]); err == nil || !strings.Contains(err.Error(), "unsealing") {
		t.Errorf("the root's key was taken for the issuer's: %v", err)
	}
}

func TestIssuerIsRenewedUnderItsRoot(t *testing.T) {
	c := setup(t, t.TempDir())
	if _, err := Init(t.Context(), c, "test"); err != nil {
		t.Fatal(err)
	}
	k := openAsLeader(t, c)
	before, err := k.Signing.Issuer()
	if err != nil {
		t.Fatal(err)
	}
	if IssuerHalfExpired(k.Document(), k.config.Domain, time.Now()) {
		t.Error("a new issuer counts as half over")
	}
	if err := k.Renewer.renew(t.Context()); err != nil {
		t.Fatal(err)
	}
	after, err := k.Signing.Issuer()
	if err != nil {
		t.Fatal(err)
	}
	if after.SKI() == before.SKI() || !after.Bundle().SameRoots(before.Bundle()) || after.Bundle().Generation() != before.Bundle().Generation() {
		t.Errorf("issuer %s became %s; the roots should be the same", before.SKI(), after.SKI())
	}
	doc := k.Document()
	if doc.Version != 3 || doc.Previous == "" { // the leader, the issuer
		t.Errorf("version %d, previous %q", doc.Version, doc.Previous)
	}
	for _, a := range doc.Domains["cluster.local"].Authorities {
		if a.ID == before.SKI() && (a.State != document.StateRetiring || a.Key == nil) {
			t.Errorf("the former issuer is %s and its key, which its CRL needs, is kept: %v", a.State, a.Key != nil)
		}
	}
	if again := open(t, c); again.Signing.issuer.Load().SKI() != after.SKI() {
		t.Error("after a restart another issuer is in use")
	}
}

func TestIssuerThatFailsItsCheckIsNotStored(t *testing.T) {
	c := setup(t, t.TempDir())
	if _, err := Init(t.Context(), c, "test"); err != nil {
		t.Fatal(err)
	}
	k := openAsLeader(t, c)
	before := k.Signing.issuer.Load()
	bad, err := ca.NewProfile("bad", ca.ProfileConfig{IDPaths: []string{"/" + strings.Repeat("x", trust.MaxIDLen-len("spiffe://td/"))}})
	if err != nil {
		t.Fatal(err)
	}
	k.cache.config.Profiles = []*ca.Profile{bad} // too long in this domain
	if err := k.Renewer.renew(t.Context()); err == nil || !strings.Contains(err.Error(), " rejected: ") {
		t.Errorf("got %v", err)
	}
	if again := open(t, c); again.Document().Version != 2 || again.Signing.issuer.Load().SKI() != before.SKI() {
		t.Error("an issuer that failed its check is what a restart finds")
	}
}

// writePlugged writes a plugged-in issuer in Istio's layout and returns its parts.
func writePlugged(t *testing.T, dir string, made *ca.Created, roots ...*x509.Certificate) {
	t.Helper()
	key, err := trust.EncodeKey(made.IssuerKey)
	if err != nil {
		t.Fatal(err)
	}
	for name, data := range map[string][]byte{
		"ca-cert.pem": trust.EncodeCertificates(made.Issuer), "ca-key.pem": key,
		"cert-chain.pem": trust.EncodeCertificates(made.Issuer, made.Root), "root-cert.pem": trust.EncodeCertificates(roots...),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func newCA(t *testing.T, c Config) *ca.Created {
	t.Helper()
	made, err := ca.Create(t.Context(), ca.CreateConfig{Domain: c.Domain, LogID: ca.MinLogID, Log: c.Log})
	if err != nil {
		t.Fatal(err)
	}
	return made
}

func TestD7PluggedInIssuer(t *testing.T) {
	c := setup(t, t.TempDir())
	dir := t.TempDir()
	c.Plugged = &Plugged{Dir: dir, Layout: plugged.CACerts}
	made := newCA(t, c)
	writePlugged(t, dir, made, made.Root)
	doc, err := Init(t.Context(), c, "test")
	if err != nil {
		t.Fatal(err)
	}
	for _, a := range doc.Domains["cluster.local"].Authorities {
		if a.Key != nil {
			t.Error("a plugged-in key was copied into the document")
		}
	}
	k := openAsLeader(t, c)
	first := k.Signing.issuer.Load()

	// A new issuer under the same root is taken: prepared, so that its CRL can go out first, and then active.
	var waiting []document.AuthorityState
	k.Activator.Announce(func(context.Context) error {
		for _, a := range k.Document().Domains["cluster.local"].Authorities {
			waiting = append(waiting, a.State)
		}
		return errors.New("an admin's issuer is used all the same")
	})
	second := *made
	root, err := ca.NewIssuer(ca.IssuerConfig{Domain: c.Domain, Key: made.RootKey, Chain: []*x509.Certificate{made.Root}, Bundle: first.Bundle(), LogID: ca.MinLogID, Log: c.Log})
	if err != nil {
		t.Fatal(err)
	}
	second.Issuer, second.IssuerKey, err = root.NewIssuer(t.Context(), time.Hour, audit.Requester{})
	if err != nil {
		t.Fatal(err)
	}
	writePlugged(t, dir, &second, made.Root)
	set, err := plugged.Read(dir, plugged.CACerts)
	if err != nil {
		t.Fatal(err)
	}
	if err := k.Files.Take(t.Context(), set); err != nil {
		t.Fatal(err)
	}
	k.Renewer.reconcile(t.Context(), time.Now())
	if k.Signing.issuer.Load().SKI() == first.SKI() || k.Document().Version != 4 {
		t.Error("the new issuer under the same root is not in use")
	}
	if !slices.Equal(waiting, []document.AuthorityState{document.StateActive, document.StateActive, document.StatePrepared}) {
		t.Errorf("while its CRL was to go out the authorities were %v", waiting)
	}

	// An issuer under another root signs only after a rotation. Two new roots at once are refused, with the steps.
	stranger := newCA(t, c)
	read := func(roots ...*x509.Certificate) *plugged.Set {
		t.Helper()
		writePlugged(t, dir, &second, roots...)
		set, err := plugged.Read(dir, plugged.CACerts)
		if err != nil {
			t.Fatal(err)
		}
		return set
	}
	for name, write := range map[string]func(){
		"another CA":             func() { writePlugged(t, dir, stranger, stranger.Root) },
		"root and key at once":   func() { writePlugged(t, dir, stranger, made.Root, stranger.Root) },
		"two roots added":        func() { writePlugged(t, dir, &second, made.Root, stranger.Root, newCA(t, c).Root) },
		"the own root among new": func() { writePlugged(t, dir, stranger, stranger.Root, made.Root) },
	} {
		write()
		set, err := plugged.Read(dir, plugged.CACerts)
		if err != nil {
			t.Fatal(err)
		}
		err = k.Files.Take(t.Context(), set)
		if refused := err != nil && strings.Contains(err.Error(), "(1) add the new root"); refused != (name == "two roots added") {
			t.Errorf("%s: %v", name, err)
		}
		k.Renewer.reconcile(t.Context(), time.Now())
	}
	k.Renewer.reconcile(t.Context(), time.Now())
	if k.Signing.issuer.Load().SKI() == first.SKI() || k.Document().Version != 4 {
		t.Error("files with another root changed something")
	}

	// The first of the steps is recognised, and left to who rotates.
	if err := k.Files.Take(t.Context(), read(made.Root, stranger.Root)); err != nil {
		t.Fatal(err)
	}
	k.Renewer.reconcile(t.Context(), time.Now())
	set, step, err := k.Files.Swap(time.Now())
	if err != nil || step.Kind != SwapAdd || !step.Root.Equal(stranger.Root) || len(set.Roots) != 2 || k.Document().Version != 4 {
		t.Errorf("a root was added: %+v, %v; version %d", step, err, k.Document().Version)
	}
	issue(t, k)
}

func TestRootThatIssuesItself(t *testing.T) {
	c := setup(t, t.TempDir())
	dir := t.TempDir()
	c.Plugged = &Plugged{Dir: dir, Layout: plugged.CACerts}
	made := newCA(t, c)
	self := &ca.Created{Root: made.Root, Issuer: made.Root, RootKey: made.RootKey, IssuerKey: made.RootKey}
	writePlugged(t, dir, self, made.Root)
	if err := os.WriteFile(filepath.Join(dir, "cert-chain.pem"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Init(t.Context(), c, "test"); err != nil {
		t.Fatal(err)
	}
	i, err := open(t, c).Signing.Issuer()
	if err != nil {
		t.Fatal(err)
	}
	if len(i.Chain()) != 0 {
		t.Errorf("the chain of a root that issues has %d certificates besides the root", len(i.Chain()))
	}
}

// An expired root beside the one in use is not adopted, and does not keep a server from starting.
func TestExpiredRootBesideTheOneInUse(t *testing.T) {
	c := setup(t, t.TempDir())
	dir := t.TempDir()
	c.Plugged = &Plugged{Dir: dir, Layout: plugged.CACerts}
	made := newCA(t, c)
	other := newCA(t, c)
	template := *other.Root
	template.NotBefore = time.Now().Add(-time.Hour)
	template.NotAfter = time.Now().Add(-time.Minute)
	template.AuthorityKeyId = nil
	ended := pkitest.Sign(&template, &template, other.RootKey.Public(), other.RootKey)
	writePlugged(t, dir, made, made.Root, ended)
	fresh := setup(t, t.TempDir())
	fresh.Plugged = c.Plugged
	adopted, err := Init(t.Context(), fresh, "test")
	if err != nil {
		t.Fatal(err)
	}
	if b, err := adopted.Bundle(c.Domain); err != nil || len(b.Roots()) != 1 || !b.HasRoot(made.Root) {
		t.Errorf("only the valid root should be adopted: %v, %v", b, err)
	}
	doc := document.New() // as it was made while the root lived
	for _, add := range []struct {
		kind document.AuthorityKind
		cert *x509.Certificate
	}{{document.KindRoot, made.Root}, {document.KindRoot, ended}, {document.KindIssuer, made.Issuer}} {
		if err := doc.Add(c.Domain, add.kind, document.Key{}, c.Sealer, add.cert); err != nil {
			t.Fatal(err)
		}
	}
	data, err := doc.Encode(c.Sealer)
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Store.Create(t.Context(), 1, data); err != nil {
		t.Fatal(err)
	}
	if _, err := open(t, c).Signing.Issuer(); err != nil {
		t.Error(err)
	}
}

// stateOf returns a document's state for a manager's CA.
func stateOf(k *Manager, doc *document.Document) *document.DomainState {
	return doc.OrEmpty(k.config.Domain)
}

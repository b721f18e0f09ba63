package doctor

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/server/sources"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// This file reads the state from the store and from files, for a server that is stopped or cannot be queried.
// "Plugged-in files" are an issuer's certificate and key that the admin supplies, in the config's issuer group.

// keyTimeout bounds the opening of a key store.
const keyTimeout = 20 * time.Second

// readState reads the authority document, unless the server has reported its state.
func (e *exam) readState(ctx context.Context) {
	if e.state != nil {
		return
	}
	c := e.settings.Config
	stored := e.loadState(ctx)
	if stored == nil || e.wrongDomain(stored.Document) {
		return
	}
	doc := stored.Document
	sealer := stored.Sealer
	e.settings.Storage.InLine(doc)
	td := e.settings.Storage.Domain()
	e.recovered = doc.State(td).Recovered
	chain, roots := e.chain(doc, td)
	inv, err := health.Take(doc, td, chain, roots, e.needsFiles(doc, td), e.now)
	if err != nil {
		e.found("state.refused", health.Critical, e.stateName(), "cannot be used: %v", err)
		return
	}
	if c.Parent != nil && inv.RenewedBy == health.RenewedByImport {
		inv.RenewedBy = health.RenewedByParent
	}
	if key := doc.State(td).BundleKey; key != nil && key.KeyRef == "" { // a running server checks one in a key store
		if _, err := document.OpenBundleKey(key, td, sealer); err != nil {
			inv.Document.BundleKeyError = err.Error()
		}
	}
	e.state = &health.State{
		Time: e.now.UTC(), TrustDomain: doc.CurrentDomain(td).String(), Document: &inv.Document, RenewedBy: inv.RenewedBy,
		MaxTTL: e.settings.MaxTTL().Seconds(),
		Certs:  inv.Certs, Clusters: []health.Cluster{}, Keys: e.keys(ctx, doc, td, sealer, inv.Stores),
		Rotation: health.RotationOf(doc.Of(td)),
	}
	if e.state.Certs == nil {
		e.state.Certs = []health.Certificate{}
	}
}

func (e *exam) stateName() string { return "state " + e.settings.Storage.Store().String() }

// loadState reads and authenticates the state. A failure adds a finding. The result is nil without a document.
func (e *exam) loadState(ctx context.Context) *server.State {
	state, err := e.settings.Storage.ReadState(ctx)
	part := server.FailedPart(err)
	subject := e.stateName()
	if part == server.PartSealingKey {
		subject = "sealing key " + e.settings.State.SealingKey
	}
	switch {
	case err == nil:
	case errors.Is(err, fs.ErrPermission) || errors.Is(err, store.ErrChanging) || ctx.Err() != nil:
		e.unchecked(subject, err)
	case part == server.PartSealingKey:
		e.found("sealing-key.unusable", health.Critical, subject, "cannot be used: %v", err)
	case part == server.PartDocument:
		e.found("state.refused", health.Critical, subject, "is invalid: %v", err)
	case part == server.PartRows:
		e.found("state.refused", health.Critical, subject, "has rows that cannot be used: %v", err)
	case errors.Is(err, store.ErrMissing):
		e.found("state.missing", health.Critical, subject, "has no authority document")
	case e.settings.Storage.Store().Shared():
		e.found("state.unreachable", health.Critical, subject, "cannot be read: %v", err)
	default:
		e.found("state.refused", health.Critical, subject, "cannot be read: %v", err)
	}
	return state
}

// chain returns the active chain and the roots, and checks that the chain verifies against them.
func (e *exam) chain(doc *document.Document, td trust.Domain) (chain, roots []*x509.Certificate) {
	bundle, err := doc.Bundle(td)
	if err != nil {
		e.found("state.refused", health.Critical, e.stateName(), "cannot be used: %v", err)
		return nil, nil
	}
	roots = bundle.All()
	if e.needsFiles(doc, td) {
		chain = e.plugged(doc, td)
	}
	// Use the document's chain, unless the issuer is only in the files. Even then, use it if the server has saved its
	// key, and the files are unusable or do not lead to a trusted root.
	useStored := !e.needsFiles(doc, td) || (e.settings.HasSavedKey(doc) && (chain == nil || !pki.Leads(chain, roots...)))
	if a, err := doc.Active(td, document.KindIssuer); err == nil && useStored {
		if chain, err = a.Path(); err != nil {
			e.found("state.refused", health.Critical, e.stateName(), "cannot be used: %v", err)
			return nil, roots
		}
	}
	if len(chain) == 0 {
		return nil, roots
	}
	for _, c := range slices.Concat(roots, chain) {
		if e.now.After(c.NotAfter) || e.now.Before(c.NotBefore) {
			return chain, roots // the validity period has its own finding, and would make verification fail
		}
	}
	if _, err := pki.Verify(chain, roots, pki.Names{}, e.now); err != nil {
		e.found("chain.broken", health.Critical, fmt.Sprintf("issuer %x", pki.KeyID(chain[0])), "does not verify: %v",
			err)
	} else if err := e.settings.Rejection(chain, roots, e.now); err != nil {
		e.found("chain.rejected", health.Critical, "issuer "+pki.ID(chain[0]),
			"signs SVIDs that OpenSSL or Envoy rejects: %v", err)
	}
	return chain, roots
}

// needsFiles reports whether the key of the active issuer is only in the plugged-in files.
func (e *exam) needsFiles(doc *document.Document, td trust.Domain) bool {
	issuer, err := doc.Active(td, document.KindIssuer)
	return e.settings.Issuer != nil && (err != nil || !issuer.HasKey())
}

// plugged returns the chain in the plugged-in files, and checks that a server would accept them. It returns nil if the
// server would not sign with them yet.
func (e *exam) plugged(doc *document.Document, td trust.Domain) []*x509.Certificate {
	severity := health.Critical
	if e.settings.HasSavedKey(doc) { // the server can still sign with the key that it has saved
		severity = health.Warning
	}
	dir, set := e.readPlugged(severity, doc.CurrentDomain(td))
	if set == nil {
		return nil
	}
	if step, err := authority.CheckSwap(doc, td, set, authority.SwapHistory{}, dir, e.now); err != nil {
		e.found("issuer-files.unusable", severity, "issuer files "+dir, "cannot be used: %v", err)
	} else if step.Hint != "" {
		e.found("issuer-files.unusable", health.Warning, "issuer files "+dir, "should be changed: %s", step.Hint)
	} else if step.Kind == authority.SwapAdd && authority.FilesRootID(set) == pki.ID(step.Root) {
		if severity == health.Warning {
			return nil // the saved key signs during the rotation
		}
		e.found("issuer-files.unusable", health.Warning, "issuer files "+dir,
			"have a new root and lack the key of the active issuer, so the server issues nothing for two minutes "+
				"after it starts; restore the previous files and replace them while it runs")
		return nil
	}
	return set.Chain
}

// readPlugged reads the plugged-in files. On failure it adds a finding and returns a nil set.
func (e *exam) readPlugged(s health.Severity, td trust.Domain) (dir string, set *plugged.Set) {
	dir = e.settings.Issuer.CACerts
	layout := plugged.CACerts
	if dir == "" {
		dir = e.settings.Issuer.TLS
		layout = plugged.TLS
	}
	set, err := plugged.Read(dir, layout)
	if err == nil && e.now.Before(set.Chain[0].NotAfter) { // expiry has its own finding
		err = authority.Plugged{Dir: dir, Layout: layout}.Check(td, e.settings.Profiles())
	}
	switch {
	case errors.Is(err, fs.ErrPermission):
		e.unchecked("issuer files "+dir, err)
		return dir, nil
	case err != nil:
		e.found("issuer-files.unusable", s, "issuer files "+dir, "cannot be used: %v", err)
		return dir, nil
	}
	return dir, set
}

// checkPlugged checks that a running server uses the current plugged-in files. A server that rejects new files keeps
// using the previous ones. It also runs checkWeak, for every kind of issuer.
func (e *exam) checkPlugged(context.Context) {
	e.checkWeak()
	// IssuerFiles is set if the server has itself reported a problem with the files.
	if e.settings.Issuer == nil || !e.running() || e.state.IssuerFiles != "" {
		return
	}
	// The server's own findings cover these cases.
	if e.state.RenewedBy != health.RenewedByFiles || e.state.Rotation != nil {
		return
	}
	dir, set := e.readPlugged(health.Warning, e.settings.Storage.Domain())
	if set == nil {
		return
	}
	trusted := func(x *x509.Certificate) bool {
		return slices.ContainsFunc(e.state.Certs,
			func(c health.Certificate) bool { return c.Kind == health.KindRoot && bytes.Equal(c.DER, x.Raw) })
	}
	unknown := func(x *x509.Certificate) bool { return !trusted(x) && e.now.Before(x.NotAfter) }
	if slices.ContainsFunc(set.Roots, unknown) {
		e.found("issuer-files.unusable", health.Warning, "issuer files "+dir,
			"contain roots that the server does not trust; see its log")
		return
	}
	uses := func(c health.Certificate) bool { return c.InUse && bytes.Equal(c.DER, set.Chain[0].Raw) }
	if t := modTime(dir); !slices.ContainsFunc(e.state.Certs, uses) && t != nil && e.now.Sub(*t) > pluggedLag {
		e.found("issuer-files.unusable", health.Warning, "issuer files "+dir,
			"contain issuer %x, which the server does not use; see its log", pki.KeyID(set.Chain[0]))
	}
}

// checkWeak reports weaknesses of the CA certificates in use.
func (e *exam) checkWeak() {
	if e.state == nil {
		return
	}
	for _, c := range e.state.Certs {
		cert, err := x509.ParseCertificate(c.DER)
		if err != nil || !c.InUse || c.Kind == health.KindServer {
			continue
		}
		needs := pki.Needs(cert)
		if c.Kind == health.KindRoot {
			needs = verifiers.OfChain(cert)
		}
		// ML-DSA is a deliberate choice, so the server reports it only if a consumer rejects it.
		weak := append(pki.Flaws(cert), verifiers.Objections(needs&^verifiers.PostQuantum)...)
		strict := pki.StrictRejection(cert) // health.Judge reports it
		weak = slices.DeleteFunc(weak, func(flaw string) bool { return flaw == strict })
		if len(weak) > 0 {
			e.found("chain.weak", health.Warning, c.Kind+" "+c.ID, "is weak: %s", strings.Join(weak, "; "))
		}
	}
}

// pluggedLag is how long a server may take to load changed files, which it polls every 5 s.
const pluggedLag = 30 * time.Second

// keys makes a test signature with each active key. It does not open a PKCS#11 token, because wrong PINs lock it.
func (e *exam) keys(ctx context.Context, doc *document.Document, td trust.Domain, sealer *keys.Sealer,
	stores map[string]string) []health.Key {
	ctx, cancel := context.WithTimeout(ctx, keyTimeout)
	defer cancel()
	out := []health.Key{}
	keyStore, storeErr := e.openStore(ctx, sealer)
	if keyStore != nil {
		defer keyStore.Close()
	}
	for _, kind := range []document.AuthorityKind{document.KindIssuer, document.KindRoot} {
		a, err := doc.Active(td, kind)
		if err != nil || health.StoreOf(a) == health.StoreElsewhere {
			continue
		}
		name := string(kind) + " " + a.ID
		k := health.Key{Name: name, Store: stores[name]}
		took, err := tryKey(ctx, a, td, sealer, keyStore, storeErr)
		if errors.Is(err, fs.ErrPermission) || errors.Is(err, errToken) {
			k.Unknown = err.Error()
		} else {
			k.Checked = new(time.Now())
			k.SignSeconds = took.Seconds()
			if err != nil {
				k.Error = err.Error()
			}
		}
		out = append(out, k)
	}
	return out
}

// errToken is the reason why a key in a PKCS#11 token is not checked.
var errToken = errors.New(
	"the token is not opened while the server is down, because each wrong PIN counts; a running server " +
		"reports on its keys")

// openStore opens the configured key store, or returns nil if there is none.
func (e *exam) openStore(ctx context.Context, sealer *keys.Sealer) (sources.KeyStore, error) {
	if e.settings.Keys.PKCS11 != "" || e.settings.Previous.Keys.PKCS11 != "" {
		return nil, errToken
	}
	return e.settings.Sources.OpenKeys(ctx, sealer, slog.New(slog.DiscardHandler))
}

// tryKey makes a signature with an authority's key, and returns how long that took. storeErr is the error of opening
// keyStore. It matters only for a key that is kept there.
func tryKey(ctx context.Context, a *document.Authority, td trust.Domain, sealer *keys.Sealer,
	keyStore sources.KeyStore, storeErr error) (time.Duration, error) {
	if a.KeyRef != "" && storeErr != nil {
		return 0, storeErr
	}
	signer, err := a.OpenKey(ctx, td, sealer, keyStore)
	if err != nil {
		return 0, err
	}
	start := time.Now()
	err = keys.Check(signer)
	return time.Since(start), err
}

package authority

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/parent"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/internal/pki"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

// Init or a rotation fixes an external root, and its issuers arrive through Request and Import. Parent CAs and
// `authority import` share this path. Import accepts only the requested key under the known roots, so it never changes
// trust.

// Request returns a DER certificate signing request for the next issuer, whose key it generates. A pending request is
// returned again unless fresh is set, which discards its key. No server may have the store open; a running server uses
// Keeper.Request.
func Request(ctx context.Context, c Config, actor string, fresh bool) ([]byte, error) {
	c.Idle = true
	a, err := load(ctx, c)
	if err != nil {
		return nil, err
	}
	return a.Request(ctx, actor, fresh)
}

// Request is the function Request in a running server. During a migration, the request names the trust domain of the
// root whose issuer is needed sooner.
func (a *Keeper) Request(ctx context.Context, actor string, fresh bool) ([]byte, error) {
	roots, err := a.importingRoots()
	if err != nil {
		return nil, err
	}
	return a.request(ctx, a.Change, actor, slices.MinFunc(roots, byRenewal).Domain, fresh)
}

// byRenewal orders roots by the middle of their issuer's lifetime. A root without an issuer is first.
func byRenewal(x, y ExternalRoot) int {
	middle := func(a *Authority) time.Time {
		if a == nil {
			return time.Time{}
		}
		begin, life, _ := a.Life()
		return begin.Add(life / 2)
	}
	return middle(x.Issuer).Compare(middle(y.Issuer))
}

// RequestByDriver is RequestFor the current trust domain.
func (a *Keeper) RequestByDriver(ctx context.Context, actor string) ([]byte, error) {
	return a.RequestFor(ctx, actor, a.Present())
}

// RequestFor is like Request for one trust domain, but only the leader may call it. It is for parent CAs, so it
// replaces a pending request whose key cannot be opened, as after a change of the key store.
func (a *Keeper) RequestFor(ctx context.Context, actor string, td trust.Domain) ([]byte, error) {
	if _, err := a.importingRoots(); err != nil {
		return nil, err
	}
	c, fresh := a.config, false
	if open := a.stateOf(a.Document()).Requested; open != nil {
		_, err := open.Open(ctx, c.Domain, c.Sealer, c.Keys)
		fresh = err != nil
	}
	return a.request(ctx, a.Drive, actor, td, fresh)
}

func (a *Keeper) request(
	ctx context.Context, change changer, actor string, td trust.Domain, fresh bool,
) ([]byte, error) {
	c := a.config
	var key Key
	var err error
	if open := a.stateOf(a.Document()).Requested; open != nil && !fresh {
		key, err = open.Open(ctx, c.Domain, c.Sealer, c.Keys)
	} else {
		key, err = a.newRequest(ctx, change, actor, open)
	}
	if err != nil {
		return nil, fmt.Errorf("requesting issuer: %w", err)
	}
	return parent.Request(td, key.Signer)
}

// importingRoots returns ExternalRoots, or why there is none.
func (a *Keeper) importingRoots() ([]ExternalRoot, error) {
	switch roots := a.ExternalRoots(); {
	case len(roots) > 0:
		return roots, nil
	case a.Document().Of(a.config.Domain) == nil:
		return nil, fmt.Errorf("the authority document has no entry for trust domain %s", a.config.Domain)
	case a.UsesFiles() || a.offline():
		return nil, errors.New(
			"the issuer is plugged in from files (`issuer` in the config); renew it by changing the files")
	}
	return nil, errors.New(
		"this server has the root key and renews its issuer automatically; to move to an external root, first run " +
			"`chancery rotate start --root --new-root FILE`")
}

// newRequest generates the key and stores the request, replacing any pending one.
func (a *Keeper) newRequest(
	ctx context.Context, change changer, actor string, open *document.RequestedIssuer,
) (Key, error) {
	c := a.config
	key, err := GenerateAuthorities(ctx, c.Keys, a.requestType())
	if err != nil {
		return Key{}, err
	}
	id, err := keys.IDOf(key.Signer.Public())
	if err != nil {
		return Key{}, err
	}
	if err := c.Log.Append(audit.Record{Event: audit.Admin, Actor: actor,
		Detail: "authority csr: issuer with key " + id}); err != nil {
		return Key{}, err
	}
	return key, change(ctx, func(next *Document) error {
		if now := next.State(c.Domain).Requested; !sameRequest(now, open) {
			return errors.New("another issuer was requested or imported concurrently; try again")
		}
		return next.Request(c.Domain, id, key, c.Sealer)
	})
}

// dropNeedlessRequest removes a request that a rotation has left behind under a generated root, with its key.
func (a *Keeper) dropNeedlessRequest(ctx context.Context) {
	needless := func(doc *Document) bool {
		root, err := doc.Active(a.config.Domain, KindRoot)
		return err == nil && root.HasKey() && a.stateOf(doc).Requested != nil && a.stateOf(doc).Rotation == nil
	}
	if !needless(a.Document()) {
		return
	}
	a.logResult(a.Drive(ctx, func(next *Document) error {
		if !needless(next) {
			return replica.ErrUnchanged
		}
		next.State(a.config.Domain).Requested = nil
		return nil
	}), a.issuer.Load(), time.Now())
}

func sameRequest(a, b *document.RequestedIssuer) bool {
	return (a == nil) == (b == nil) && (a == nil || a.ID == b.ID)
}

// Import activates the chain that a parent signed for the pending request, issuing certificate first. A chain that
// fails a check changes nothing. No server may have the store open; a running server uses Keeper.Import.
func Import(ctx context.Context, c Config, actor string, chain []*x509.Certificate) error {
	c.Idle = true
	a, err := load(ctx, c)
	if err != nil {
		return err
	}
	return a.Import(ctx, actor, chain)
}

// Import is the function Import in a running server. The new issuer signs at once if there is no other, and otherwise
// after its CRL is distributed. If other replicas do not have it yet, the error reports that it is waiting.
func (a *Keeper) Import(ctx context.Context, actor string, chain []*x509.Certificate) error {
	return a.importBy(ctx, a.Change, actor, chain)
}

// ImportByDriver is like Import, but only the leader may call it. It is for parent CAs. An issuer that waits for other
// replicas is not an error: it stays prepared and is activated later.
func (a *Keeper) ImportByDriver(ctx context.Context, actor string, chain []*x509.Certificate) error {
	err := a.importBy(ctx, a.Drive, actor, chain)
	if waits, ok := errors.AsType[*pendingError](err); ok {
		a.config.Logger.Info("issuer imported", "reason", waits.Error())
		return nil
	}
	return err
}

// pendingError means that an issuer is prepared, but its CRL is not distributed yet.
type pendingError struct {
	id  string
	why error
}

// Error implements error.
func (e *pendingError) Error() string {
	if _, rejected := e.why.(rejectedError); rejected {
		return fmt.Sprintf("issuer %s is prepared, but does not sign until the active issuer is about to expire, "+
			"because %v. Upgrade or stop those consumers, or supply another issuer", e.id, e.why)
	}
	return fmt.Sprintf(
		"issuer %s is prepared; it starts signing once every server and its agents have its CRL, or when the "+
			"active issuer is about to expire: %v", e.id, e.why)
}

// Unwrap returns the reason for waiting.
func (e *pendingError) Unwrap() error { return e.why }

func (a *Keeper) importBy(ctx context.Context, change changer, actor string, chain []*x509.Certificate) error {
	id, err := a.prepareImport(ctx, change, actor, chain)
	if err != nil || id == "" {
		return err
	}
	why := a.announce(ctx)
	i := a.issuer.Load()
	if others := len(a.Document().Live()) > 1; why != nil && others && i != nil &&
		time.Until(i.NotAfter()) >= a.lead(i.Certificate()) {
		return &pendingError{id, why}
	}
	a.warnUnannounced(why)
	return a.activate(ctx, change, id)
}

// prepareImport stores the imported issuer. It returns the issuer's ID if it still has to be activated.
func (a *Keeper) prepareImport(
	ctx context.Context, change changer, actor string, chain []*x509.Certificate,
) (id string, _ error) {
	c := a.config
	requested, between, err := a.checkImport(ctx, chain)
	if err != nil {
		return "", err
	}
	cert := chain[0]
	a.warnWeak(append(between, cert)...)
	detail := fmt.Sprintf("authority import: issuer %x until %s", pki.KeyID(cert), text.Time(cert.NotAfter))
	if err := c.Log.Append(audit.Record{Event: audit.Admin, Actor: actor, Detail: detail}); err != nil {
		return "", err
	}
	return id, change(ctx, func(next *Document) error {
		if !sameRequest(next.State(c.Domain).Requested, requested.open) {
			return errors.New(
				"the request was completed or replaced concurrently; `chancery authority csr` prints the pending one")
		}
		next.State(c.Domain).Requested, id = nil, ""
		next.State(c.Domain).RenewRoots(chain, time.Now())
		if root := pendingRoot(next.State(c.Domain)); root != nil && root.ID == requested.root {
			x, err := next.SupplySuccessor(c.Domain, c.Sealer, &document.Made{
				Key: requested.key, Certificate: cert, Chain: between,
			})
			if err != nil {
				return err
			}
			return a.held.Try(ctx, next, x) // the rotation activates it
		}
		if err := checkSigningRoot(next, c.Domain, requested.root); err != nil {
			return err
		}
		if _, err := next.Active(c.Domain, KindIssuer); err == nil {
			id = pki.ID(cert)
			if err := next.Prepare(c.Domain, requested.key, c.Sealer, cert, between...); err != nil {
				return err
			}
			next.Prepared(c.Domain).Wanted = true
			return nil
		}
		if err := next.Add(c.Domain, KindIssuer, requested.key, c.Sealer, cert, between...); err != nil {
			return err
		}
		x, err := next.Active(c.Domain, KindIssuer)
		if err != nil {
			return err
		}
		return a.held.Try(ctx, next, x)
	})
}

// requested is a pending request with its key.
type requested struct {
	open *document.RequestedIssuer
	key  Key
	root string // the ID of the root that its certificate is under
}

// checkSigningRoot returns an error unless an issuer under a root may replace the active one: that is the active root,
// or without a rotation any root that was pinned with it.
func checkSigningRoot(doc *Document, td trust.Domain, id string) error {
	active, err := doc.Active(td, KindRoot)
	state := doc.Of(td)
	switch root := state.Get(KindRoot, id); {
	case err != nil:
		return err
	case active.ID == id:
		return checkNotGivenUp(state, id)
	case state.Rotation != nil:
		return fmt.Errorf("the issuer is under root %s, but rotation %s (phase %s) needs one under root %s",
			id, state.Rotation.ID, state.Rotation.Phase, cmp.Or(state.Rotation.ToRoot, active.ID))
	case root == nil || root.State != StateActive || active.HasKey():
		return fmt.Errorf("the issuer is under root %s, which is not in use; `chancery rotate start --root "+
			"--new-root FILE` moves to it", id)
	}
	return nil
}

// checkNotGivenUp refuses an issuer under the root that a rotation removes as compromised, which is most likely meant
// for the new root. Only a predecessor that has used a third of its lifetime is renewed, so that issuance continues.
func checkNotGivenUp(state *document.DomainState, root string) error {
	r := state.Rotation
	if r == nil || r.Reason != document.ReasonCompromised || r.FromRoot != root || state.Predecessor() == nil {
		return nil
	}
	if begin, life, err := state.Predecessor().Life(); err != nil || time.Since(begin) > life/3 {
		return nil
	}
	return fmt.Errorf("the issuer is under root %s, which rotation %s removes as compromised; have the new root %s "+
		"sign the request", root, r.ID, r.ToRoot)
}

// checkImport checks a chain against the pending request, and returns the request and the certificates that are sent
// after the issuer's.
func (a *Keeper) checkImport(ctx context.Context, chain []*x509.Certificate) (requested, []*x509.Certificate, error) {
	c, doc := a.config, a.Document().Clone()
	roots, err := a.importingRoots()
	if err != nil {
		return requested{}, nil, err
	}
	r := requested{open: a.stateOf(doc).Requested}
	switch active := recertified(doc, c.Domain, roots[0], chain); {
	case active != nil:
		r.key.Ref = active.KeyRef
		r.key.Signer, err = active.OpenKey(ctx, c.Domain, c.Sealer, c.Keys)
	case r.open == nil:
		return r, nil, errors.New("no issuer request is pending; `chancery authority csr` creates one")
	default:
		r.key, err = r.open.Open(ctx, c.Domain, c.Sealer, c.Keys)
	}
	if err != nil {
		return r, nil, fmt.Errorf("importing issuer: %w", err)
	}
	doc.State(c.Domain).RenewRoots(chain, time.Now())
	bundle, err := doc.Bundle(c.Domain)
	if err != nil {
		return r, nil, err
	}
	of, err := bundleOfChain(doc, bundle, roots[0], chain)
	if err != nil {
		return r, nil, err
	}
	between, err := parent.Check(of.Domain(), r.key.Signer.Public(), chain, of, time.Now())
	if err != nil {
		return r, nil, err
	}
	path := append([]*x509.Certificate{chain[0]}, between...)
	r.root = hex.EncodeToString(pki.ParentID(path[len(path)-1], of.All()))
	if err := a.stateOf(doc).CheckUntainted(path...); err != nil {
		return r, nil, err
	}
	if err := a.held.TryOut(r.key.Signer, of, path); err != nil {
		return r, nil, fmt.Errorf("issuing certificate %q: %w", chain[0].Subject, err)
	}
	if root := rootWithID(of.All(), r.root); root != nil && !pki.SameCA(root[0], path[0]) {
		pool := slices.Concat(chain, bundle.All())
		between = append(slices.Clip(between), pki.CrossCertificates(append(path, root[0]), pool, time.Now())...)
	}
	return r, between, nil
}

// bundleOfChain returns the roots that an imported chain is checked against: the new root of a rotation if the chain
// leads there, and otherwise those of the active issuer's trust domain.
func bundleOfChain(
	doc *Document, all *trust.Bundle, first ExternalRoot, chain []*x509.Certificate,
) (*trust.Bundle, error) {
	only := []*x509.Certificate{first.Certificate}
	if first.Successor && len(chain) > 0 && len(pki.Paths(chain, only)) > 0 {
		return trust.NewBundle(first.Domain, all.Generation(), only)
	}
	active, err := doc.Active(all.Domain(), KindRoot)
	if err != nil {
		return nil, err
	}
	return all.Of(active.DomainOf(all.Domain())), nil
}

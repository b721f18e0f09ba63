package authority

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/parent"
	"github.com/chancery-project/chancery/internal/pki"
	"github.com/chancery-project/chancery/internal/text"
)

// With an external root, Init fixes the roots, and issuers arrive through Request and Import. Parent CAs and `authority
// import` share this path. Import accepts only the requested key under the known roots, so it never changes trust.

// Request returns a DER certificate signing request for the next issuer, whose key it generates. A pending request is
// returned again unless fresh is set, which discards its key. No server may have the store open; a running server uses
// Keeper.Request.
func Request(ctx context.Context, c Config, actor string, fresh bool) ([]byte, error) {
	a, err := load(ctx, c)
	if err != nil {
		return nil, err
	}
	return a.Request(ctx, actor, fresh)
}

// Request is the function Request in a running server.
func (a *Keeper) Request(ctx context.Context, actor string, fresh bool) ([]byte, error) {
	return a.request(ctx, a.Change, actor, fresh)
}

// RequestByDriver is like Request, but only the leader may call it. It is for parent CAs.
func (a *Keeper) RequestByDriver(ctx context.Context, actor string) ([]byte, error) {
	return a.request(ctx, a.Drive, actor, false)
}

func (a *Keeper) request(ctx context.Context, change changer, actor string, fresh bool) ([]byte, error) {
	c := a.config
	if err := a.offlineOnly(); err != nil {
		return nil, err
	}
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
	return parent.Request(c.Domain, key.Signer)
}

func (a *Keeper) offlineOnly() error {
	switch {
	case a.config.Plugged != nil:
		return errors.New(
			"the issuer is plugged in from files (`issuer` in the config); renew it by changing the files")
	case a.Document().Of(a.config.Domain) == nil:
		return fmt.Errorf("the authority document has no entry for trust domain %s", a.config.Domain)
	case !a.offline():
		return errors.New(
			"this server has the root key and renews its issuer automatically; an external root needs a new CA, " +
				"which `chancery authority init --root FILE` creates in an empty state")
	}
	return nil
}

// newRequest generates the key and stores the request, replacing any pending one.
func (a *Keeper) newRequest(
	ctx context.Context, change changer, actor string, open *document.RequestedIssuer,
) (Key, error) {
	c := a.config
	key, err := GenerateAuthorities(ctx, c.Keys, ca.IssuerType(c.KeyType))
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

func sameRequest(a, b *document.RequestedIssuer) bool {
	return (a == nil) == (b == nil) && (a == nil || a.ID == b.ID)
}

// Import activates the chain that a parent signed for the pending request, issuing certificate first. A chain that
// fails a check changes nothing. No server may have the store open; a running server uses Keeper.Import.
func Import(ctx context.Context, c Config, actor string, chain []*x509.Certificate) error {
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
		if next.State(c.Domain).Rotation != nil {
			return errors.New("a rotation was started concurrently; import the issuer after it finishes")
		}
		next.State(c.Domain).Requested = nil
		next.State(c.Domain).RenewRoots(chain, time.Now())
		if _, err := next.Active(c.Domain, KindIssuer); err == nil {
			id = pki.ID(cert)
			if err := next.Prepare(c.Domain, requested.key, c.Sealer, cert, between...); err != nil {
				return err
			}
			next.Prepared(c.Domain).Wanted = true
			return nil
		}
		id = ""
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
}

// checkImport checks a chain against the pending request, and returns the request and the intermediates.
func (a *Keeper) checkImport(ctx context.Context, chain []*x509.Certificate) (requested, []*x509.Certificate, error) {
	c, doc := a.config, a.Document().Clone()
	if err := a.offlineOnly(); err != nil {
		return requested{}, nil, err
	}
	if now := a.stateOf(doc).Rotation; now != nil {
		return requested{}, nil, fmt.Errorf(
			"rotation %s is in progress (phase %s), so an issuer cannot be imported. Wait for it to finish "+
				"(`chancery rotate status`), or abort it", now.ID, now.Phase)
	}
	r := requested{open: a.stateOf(doc).Requested}
	if r.open == nil {
		return r, nil, errors.New("no issuer request is pending; `chancery authority csr` creates one")
	}
	var err error
	if r.key, err = r.open.Open(ctx, c.Domain, c.Sealer, c.Keys); err != nil {
		return r, nil, fmt.Errorf("importing issuer: %w", err)
	}
	doc.State(c.Domain).RenewRoots(chain, time.Now())
	bundle, err := doc.Bundle(c.Domain)
	if err != nil {
		return r, nil, err
	}
	between, err := parent.Check(c.Domain, r.key.Signer.Public(), chain, bundle, time.Now())
	if err != nil {
		return r, nil, err
	}
	if err := a.held.TryOut(r.key.Signer, bundle, append([]*x509.Certificate{chain[0]}, between...)); err != nil {
		return r, nil, fmt.Errorf("issuing certificate %q: %w", chain[0].Subject, err)
	}
	return r, between, nil
}

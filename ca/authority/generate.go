package authority

import (
	"cmp"
	"context"
	"crypto"
	"crypto/x509"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/trust"
)

// sealsNewKeys reports whether new keys go into the document. A store that only serves existing keys says so through
// its method SealsNewKeys.
func sealsNewKeys(store keys.Store) bool {
	s, ok := store.(interface{ SealsNewKeys() bool })
	return store == nil || (ok && s.SealsNewKeys())
}

// GenerateAuthorities generates the key of one authority in the key store or, if store is nil or takes no new keys, in
// memory, to be sealed into the document.
func GenerateAuthorities(ctx context.Context, store keys.Store, kt ca.KeyType) (document.Key, error) {
	kt = cmp.Or(kt, ca.P256)
	if sealsNewKeys(store) {
		signer, err := ca.GenerateKey(kt)
		if err != nil {
			return document.Key{}, fmt.Errorf("generating key: %w", err)
		}
		return document.Key{Signer: signer}, nil
	}
	ref, err := store.Generate(ctx, kt)
	if err != nil {
		return document.Key{}, err
	}
	signer, err := store.Open(ctx, ref)
	return document.Key{Signer: signer, Ref: ref}, err
}

// Root opens a root for signing and returns it with its key. An empty id selects the active root. It returns ErrOffline
// if the key is external.
func (h *Issuers) Root(ctx context.Context, d *document.Document, id string) (*ca.Issuer, crypto.Signer, error) {
	c := h.config
	root, err := d.Active(c.Domain, document.KindRoot)
	if err != nil {
		return nil, nil, err
	}
	if id != "" {
		if root = d.State(c.Domain).Authorities.Get(document.KindRoot, id); root == nil {
			return nil, nil, fmt.Errorf("the authority document has no root %s", id)
		}
	}
	if err := h.maySign(); err != nil {
		return nil, nil, err
	}
	if !root.HasKey() {
		return nil, nil, ErrOffline
	}
	cert, err := root.X509()
	if err != nil {
		return nil, nil, err
	}
	key, err := root.OpenKey(ctx, c.Domain, c.Sealer, c.Keys)
	if err != nil {
		return nil, nil, err
	}
	bundle, err := d.Bundle(c.Domain)
	if err != nil {
		return nil, nil, err
	}
	signer, err := ca.NewIssuer(ca.IssuerConfig{
		Domain: root.DomainOf(bundle.Domain()), Key: key, Chain: []*x509.Certificate{cert}, Bundle: bundle,
		LogID: h.logID(), Log: c.Log,
	})
	return signer, key, err
}

// NewIssuer creates an issuer under the given root, or under the active one if root is empty. It does not change the
// document; see Document.ReplaceIssuer.
func (h *Issuers) NewIssuer(
	ctx context.Context, d *document.Document, root string, ttl time.Duration,
) (*x509.Certificate, document.Key, error) {
	signer, rootKey, err := h.Root(ctx, d, root)
	if err != nil {
		return nil, document.Key{}, err
	}
	kt, err := ca.TypeOf(rootKey.Public())
	if err != nil {
		return nil, document.Key{}, err
	}
	svids := h.svidKeyType(d, d.Of(h.config.Domain).Authorities.Get(document.KindRoot, signer.SKI()))
	key, err := GenerateAuthorities(ctx, h.config.Keys, issuerType(kt, h.config.KeyType, svids))
	if err != nil {
		return nil, document.Key{}, err
	}
	issuer, err := signer.SignIssuer(ctx, key.Signer.Public(), cmp.Or(ttl, ca.DefaultIssuerTTL), audit.Requester{
		Method: "issuer renewal",
	})
	return issuer, key, err
}

// generateSuccessors creates the target of a rotation: a root and an issuer under it, or only an issuer under an
// existing root. After an error, the caller should delete the keys in made.
func (a *Manager) generateSuccessors(
	ctx context.Context, d *document.Document, r *document.Rotation,
) (root, issuer *document.Made, made []document.Key, err error) {
	c := a.config
	ttl := a.lifetimes()
	backdate := a.rootBackdate(d)
	defer func() {
		if err != nil {
			err = fmt.Errorf("creating the successor: %w", err)
		}
	}()
	if r.Kind == document.KindIssuer || r.ToRoot != "" {
		cert, key, err := a.cache.NewIssuer(ctx, d, r.ToRoot, ttl.issuer)
		return nil, &document.Made{Key: key, Certificate: cert}, []document.Key{key}, err
	}
	// the root's key, then the issuer's
	for _, kt := range []ca.KeyType{c.KeyType, issuerType(c.KeyType, c.IssuerKeyType, c.SVIDKeyType)} {
		key, err := GenerateAuthorities(ctx, c.Keys, kt)
		made = append(made, key)
		if err != nil {
			return nil, nil, made, err
		}
	}
	if err := a.MaySign(); err != nil {
		return nil, nil, made, err
	}
	domain := d.CurrentDomain(c.Domain)
	method := "rotation "
	if r.Migration != nil {
		if domain, err = trust.ParseDomain(r.Migration.To); err != nil {
			return nil, nil, made, err
		}
		method = "migration "
	}
	pair, err := ca.Create(ctx, ca.CreateConfig{
		Domain: domain, KeyType: c.KeyType, LogID: a.LogID(), Log: c.Log,
		Requester: audit.Requester{Method: method + r.ID, User: r.Actor},
		RootKey:   made[0].Signer, IssuerKey: made[1].Signer, RootTTL: ttl.root, IssuerTTL: ttl.issuer,
		RootBackdate: backdate,
	})
	if err != nil {
		return nil, nil, made, err
	}
	root = &document.Made{Key: made[0], Certificate: pair.Root}
	return root, &document.Made{Key: made[1], Certificate: pair.Issuer}, made, nil
}

// deleteUnusedKeys deletes generated keys that were never stored in the document from the key store.
func (a *Manager) deleteUnusedKeys(ctx context.Context, made ...document.Key) {
	c := a.config
	for _, key := range made {
		if key.Ref == "" {
			continue
		}
		if err := c.Keys.Delete(context.WithoutCancel(ctx), key.Ref); err != nil {
			c.Logger.Warn("failed to delete the key of an unused authority", "key", key.Ref, "reason", err.Error())
		}
	}
}

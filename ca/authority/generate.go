package authority

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/trust"
)

// Generator creates the keys and certificates of new authorities, with the configured types and lifetimes. It stores
// nothing.
type Generator struct {
	config  Config
	replica *replica.Replica
	cache   *Issuers

	changedTTLs atomic.Pointer[lifetimes] // see SetLifetimes
}

// lifetimes are those of new authorities.
type lifetimes struct{ root, issuer time.Duration }

// SetLifetimes replaces Config.RootTTL and Config.IssuerTTL. Existing authorities keep their lifetimes.
func (g *Generator) SetLifetimes(root, issuer time.Duration) {
	g.changedTTLs.Store(&lifetimes{root, issuer})
}

func (g *Generator) lifetimes() lifetimes {
	if changed := g.changedTTLs.Load(); changed != nil {
		return *changed
	}
	return lifetimes{g.config.RootTTL, g.config.IssuerTTL}
}

// newIssuer creates an issuer under the given root, or under the active one if root is empty. It does not change the
// document; see Document.ReplaceIssuer.
func (g *Generator) newIssuer(
	ctx context.Context, d *document.Document, root string,
) (*x509.Certificate, document.Key, error) {
	return g.issuerLasting(ctx, d, root, cmp.Or(g.lifetimes().issuer, ca.DefaultIssuerTTL))
}

// issuerLasting is newIssuer with the given lifetime.
func (g *Generator) issuerLasting(
	ctx context.Context, d *document.Document, root string, ttl time.Duration,
) (*x509.Certificate, document.Key, error) {
	signer, rootKey, err := g.cache.Root(ctx, d, root)
	if err != nil {
		return nil, document.Key{}, err
	}
	kt, err := ca.TypeOf(rootKey.Public())
	if err != nil {
		return nil, document.Key{}, err
	}
	svids := g.cache.svidKeyType(d, d.Of(g.config.Domain).Authorities.Get(document.KindRoot, signer.SKI()))
	key, err := GenerateAuthorities(ctx, g.config.Keys, issuerType(kt, g.config.IssuerKeyType, svids))
	if err != nil {
		return nil, document.Key{}, err
	}
	issuer, err := signer.SignIssuer(ctx, key.Signer.Public(), ttl, audit.Requester{Method: "issuer renewal"})
	return issuer, key, err
}

// successors creates the target of a rotation: a root and an issuer under it, or only an issuer under an
// existing root. After an error, the caller should delete the keys in made.
func (g *Generator) successors(
	ctx context.Context, d *document.Document, r *document.Rotation,
) (root, issuer *document.Made, made []document.Key, err error) {
	c := g.config
	ttl := g.lifetimes()
	backdate := g.rootBackdate(d)
	defer func() {
		if err != nil {
			err = fmt.Errorf("creating the successor: %w", err)
		}
	}()
	if r.Kind == document.KindIssuer || r.ToRoot != "" {
		cert, key, err := g.newIssuer(ctx, d, r.ToRoot)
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
	if err := g.replica.MaySign(); err != nil {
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
		Domain: domain, KeyType: c.KeyType, LogID: g.replica.LogID(), Log: c.Log,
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

// rootBackdate returns by how much a new root is backdated, which is how far the clock may be ahead. A compromised root
// is replaced even with such a clock, and its successor must be valid after the clock is corrected. The true time is
// not before the active root's NotBefore, which limits the result.
func (g *Generator) rootBackdate(doc *document.Document) time.Duration {
	ahead := g.replica.Clock().Doubt().Ahead
	if root, err := doc.Active(g.config.Domain, document.KindRoot); err == nil {
		if cert, err := root.X509(); err == nil {
			return min(ahead, time.Since(cert.NotBefore))
		}
	}
	return ahead
}

// KeyLocation describes where new keys are stored.
func (g *Generator) KeyLocation() string {
	if sealsNewKeys(g.config.Keys) {
		return "sealed individually in the authority document"
	}
	return "in the key store, each under its own reference"
}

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

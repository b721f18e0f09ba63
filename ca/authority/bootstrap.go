package authority

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/parent"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// Init creates the first document, with a new root and issuer or from existing ones. It returns store.ErrConflict if a
// document exists. A crash leaves the store without a document, so Init can be called again.
func Init(ctx context.Context, c Config, actor string) (*document.Document, error) {
	if _, _, err := c.Store.Load(ctx); err == nil {
		return nil, fmt.Errorf(
			"creating authorities: %w: an authority document already exists; `authority show` prints it",
			store.ErrConflict)
	} else if !errors.Is(err, store.ErrMissing) {
		return nil, err
	}
	doc := document.New()
	doc.DerivedNames = c.DerivedNames
	doc.CrossSigns = c.CrossSign != nil && *c.CrossSign
	if c.IssuanceLog.Key != "" {
		doc.Logs[0] = c.IssuanceLog
	}
	if err := doc.Register(c.name(), doc.Logs[0]); err != nil {
		return nil, err
	}
	if c.MarkFile != "" { // before the document lists this server: from then on a missing mark is an error
		if err := replica.WriteHighWaterMark(c.MarkFile, c.Domain, c.Sealer, replica.Mark{}); err != nil {
			return nil, err
		}
	}
	if err := c.Log.Announce(ctx, audit.Record{Actor: actor,
		Detail: "authority init for trust domain " + c.Domain.String()}); err != nil {
		return nil, err
	}
	var err error
	switch {
	case c.Plugged != nil && len(c.Roots) > 0:
		err = errors.New("a plugged-in issuer supplies its own roots; no others can be given")
	case c.Plugged != nil:
		if err = c.Plugged.Check(c.Domain, c.Profiles); err == nil {
			err = c.adoptFiles(doc)
		}
	case len(c.Roots) > 0:
		err = c.adoptRoots(doc, c.Roots)
	default:
		err = c.generateFirst(ctx, doc, actor)
	}
	if err != nil {
		return nil, err
	}
	for root := range doc.State(c.Domain).Authorities.OfKind(document.KindRoot) {
		setSVIDKeyType(root, c.SVIDKeyType)
	}
	if _, err := document.MakeBundleKey(doc, c.Domain, c.Sealer); err != nil {
		return nil, err
	}
	data, err := doc.Encode(c.Sealer)
	if err != nil {
		return nil, err
	}
	return doc, c.Store.Create(ctx, doc.Version, data)
}

// generateFirst generates the first root and an issuer under it.
func (c Config) generateFirst(ctx context.Context, doc *document.Document, actor string) error {
	root, err := GenerateAuthorities(ctx, c.Keys, c.KeyType)
	if err != nil {
		return err
	}
	issuer, err := GenerateAuthorities(ctx, c.Keys, issuerType(c.KeyType, c.IssuerKeyType, c.SVIDKeyType))
	if err != nil {
		return err
	}
	made, err := ca.Create(ctx, ca.CreateConfig{
		Domain: c.Domain, LogID: doc.Logs[0].ID, Log: c.Log,
		Requester: audit.Requester{Method: "authority init", User: actor},
		RootKey:   root.Signer, IssuerKey: issuer.Signer, RootTTL: c.RootTTL, IssuerTTL: c.IssuerTTL,
	})
	if err != nil {
		return err
	}
	if err := doc.Add(c.Domain, document.KindRoot, root, c.Sealer, made.Root); err != nil {
		return err
	}
	return doc.Add(c.Domain, document.KindIssuer, issuer, c.Sealer, made.Issuer)
}

// adoptFiles writes the plugged-in issuer and its unexpired roots into the document, without keys.
func (c Config) adoptFiles(doc *document.Document) error {
	set, err := plugged.Read(c.Plugged.Dir, c.Plugged.Layout)
	if err != nil {
		return err
	}
	if _, err := IssuerOfFiles(set, c.Domain, 1, doc.Logs[0].ID, c.Log); err != nil {
		return err
	}
	for _, r := range set.Roots {
		if time.Now().After(r.NotAfter) {
			continue
		}
		if err := doc.Add(c.Domain, document.KindRoot, document.Key{}, c.Sealer, r); err != nil {
			return err
		}
	}
	return doc.Add(c.Domain, document.KindIssuer, document.Key{}, c.Sealer, set.Chain[0], set.Served()[1:]...)
}

// adoptRoots adds the roots of an external CA to the document. It skips repeated roots and those whose renewal is also
// given, skips expired roots if a usable one is given, and rejects roots that cannot sign.
func (c Config) adoptRoots(doc *document.Document, roots []*x509.Certificate) error {
	now := time.Now()
	usable := slices.ContainsFunc(roots, func(r *x509.Certificate) bool { return parent.CheckRoot(r, now) == nil })
	for i, r := range roots {
		renewed := slices.ContainsFunc(roots, func(o *x509.Certificate) bool { return pki.Renews(o, r, now) })
		obsolete := renewed || (usable && now.After(r.NotAfter))
		repeated := slices.ContainsFunc(roots[:i], r.Equal)
		if obsolete || repeated {
			continue
		}
		if err := parent.CheckRoot(r, now); err != nil {
			return fmt.Errorf("root %q: %w", r.Subject, err)
		}
		if err := doc.Add(c.Domain, document.KindRoot, document.Key{}, c.Sealer, r); err != nil {
			return err
		}
	}
	_, err := doc.Bundle(c.Domain)
	return err
}

// IssuerOfFiles validates a set of plugged-in files and returns its issuer.
func IssuerOfFiles(
	set *plugged.Set, td trust.Domain, generation uint64, logID uint32, log *audit.Log,
) (*ca.Issuer, error) {
	bundle, err := trust.NewBundle(td, generation, set.Roots)
	if err != nil {
		return nil, err
	}
	return ca.NewIssuer(ca.IssuerConfig{
		Domain: td, Key: set.Key, Chain: set.Chain, Bundle: bundle, LogID: logID, Log: log,
	})
}

package authority

import (
	"context"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/parent"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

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

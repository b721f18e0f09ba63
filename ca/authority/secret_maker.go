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
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// secretIssuerMaker creates the issuers of Secrets, with the root's key or through a parent CA. It stores nothing.
type secretIssuerMaker struct {
	config    Config
	files     *Files
	generator *Generator
	deleter   *keyDeleter

	parent SecretParent // nil if no parent CA can be asked for a lifetime
}

// unavailable says why no issuer of Secrets can be created under a root, with the remedy, or returns "".
func (m *secretIssuerMaker) unavailable(state *document.DomainState, id string) string {
	root := state.Authorities.Get(document.KindRoot, id)
	issuer := state.Succession().IssuerUnder(id)
	switch {
	case root == nil || root.Tainted != nil || (issuer != nil && issuer.Tainted != nil):
		return "its root is being replaced after a theft"
	case root.Expired(time.Now()):
		return "its root has expired"
	case root.HasKey():
		return ""
	case state.Parent != nil:
		return "the parent CA limits the issuers of this cluster; an admin can raise that limit there, with " +
			"`chancery downstream set NAME --issuer-lifetime DURATION`"
	case m.files.under(id) != nil:
		return "it is plugged in from files; an admin can supply an issuer that lasts longer"
	case m.parent != nil:
		return ""
	case m.config.Parented:
		return "the parent CA decides how long it lasts; an admin can raise parent.lifetime, or the limit there"
	}
	return "the root's key is held elsewhere; an admin can import an issuer that lasts longer"
}

// make returns a new issuer under a root. After an error, no key is left behind.
func (m *secretIssuerMaker) make(ctx context.Context, doc *document.Document, root string) (*document.Made, error) {
	ttl := 2 * m.config.Secrets.MaxTTL()
	made := new(document.Made)
	var err error
	if doc.OrEmpty(m.config.Domain).Authorities.HasKeyOfRoot(root) {
		made.Certificate, made.Key, err = m.generator.issuerLasting(ctx, doc, root, ttl)
	} else {
		err = m.request(ctx, doc, root, ttl, made)
	}
	if err != nil {
		m.deleter.deleteUnused(ctx, made.Key)
		return nil, err
	}
	return made, nil
}

// request fills in made with a new key, and the chain that the parent CA signs for it.
func (m *secretIssuerMaker) request(
	ctx context.Context, doc *document.Document, id string, ttl time.Duration, made *document.Made,
) error {
	state := doc.OrEmpty(m.config.Domain)
	root := state.Authorities.Get(document.KindRoot, id)
	td := root.DomainOf(doc.CurrentDomain(m.config.Domain))
	rootCert, err := root.X509()
	if err != nil {
		return err
	}
	only, err := trust.NewBundle(td, state.Generation, []*x509.Certificate{rootCert})
	if err != nil {
		return err
	}
	keyType := m.generator.NextIssuerType("", ca.KeyType(root.SVIDKeyType))
	made.Key, err = GenerateAuthorities(ctx, m.config.Keys, keyType)
	if err != nil {
		return err
	}
	csr, err := parent.Request(td, made.Key.Signer)
	if err != nil {
		return err
	}
	chain, err := m.parent(ctx, csr, ttl)
	if err != nil {
		return err
	}
	between, err := parent.Check(td, made.Key.Signer.Public(), chain, only, time.Now())
	if err != nil {
		return fmt.Errorf("the parent's answer: %w", err)
	}
	made.Certificate = chain[0]
	path := append([]*x509.Certificate{chain[0]}, between...)
	if err := m.checkUseful(state, id, path); err != nil {
		return err
	}
	made.Chain = append(between, pki.CrossCertificates(append(path, rootCert), chain, time.Now())...)
	detail := fmt.Sprintf("authority import: issuer %s of Secrets until %s", pki.ID(chain[0]), text.Time(expiry(path)))
	return m.config.Log.Announce(ctx, audit.Record{Actor: "server, by its parent", Detail: detail})
}

// checkUseful rejects a parent's issuer that has a tainted path, cannot sign a CRL, or would not outlast the present
// one.
func (m *secretIssuerMaker) checkUseful(state *document.DomainState, root string, path []*x509.Certificate) error {
	if !pki.Allows(path[0], x509.KeyUsageCRLSign) {
		return fmt.Errorf("the parent's answer %q lacks the key usage cRLSign", path[0].Subject)
	}
	if current := state.Authorities.SecretIssuer(root); current != nil {
		if have, err := current.Path(); err == nil && !expiry(path).After(expiry(have)) {
			return fmt.Errorf("the parent's chain expires at %s", text.Time(expiry(path)))
		}
	}
	return state.Taints().CheckUntainted(path...)
}

// expiry returns when the first certificate of a path expires.
func expiry(path []*x509.Certificate) time.Time {
	return slices.MinFunc(path, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }).NotAfter
}

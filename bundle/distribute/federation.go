package distribute

import (
	"bytes"
	"maps"
	"slices"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// federationSigner signs the federated bundles for agents, and caches the result. The sender's lock guards it.
type federationSigner struct {
	config *Config
	source *BundleSource

	signed    csr.FederatedBundles
	doc       *document.Document // last document read
	from      map[string]*document.FederatedDomain
	bundles   []*trust.Bundle // parsed from the stored bundles in from
	last      *chanceryv1.SignedFederation
	lastError string // last logged
}

// current returns the signed federated bundles, or nil until they can be signed. On failure it returns the previous
// ones.
func (f *federationSigner) current() *chanceryv1.SignedFederation {
	m, err := f.sign()
	if err == nil {
		f.last = m
		f.lastError = ""
		return m
	}
	if f.lastError != err.Error() {
		f.lastError = err.Error()
		f.config.Logger.Error("cannot send updated federated bundles to agents; they keep the previous ones",
			"reason", f.lastError)
	}
	return f.last
}

// sign signs the document's federated bundles. It parses them again only if they have changed. While the CA
// has no signer or no roots, it returns the previous result without an error.
func (f *federationSigner) sign() (*chanceryv1.SignedFederation, error) {
	by, err := f.source.Signer()
	if err != nil {
		return f.last, nil // the source logs the error
	}
	own, err := f.source.Bundle()
	if err != nil {
		return f.last, nil
	}
	doc := f.config.Authority.Document()
	if f.doc != doc {
		if f.doc == nil || !maps.EqualFunc(doc.Federated, f.from,
			func(a, b *document.FederatedDomain) bool { return bytes.Equal(a.Bundle, b.Bundle) }) {
			f.bundles, err = federatedBundles(doc)
			if err != nil {
				return nil, err
			}
			f.from = doc.Federated
		}
		f.doc = doc
	}
	// a local trust domain is never federated
	sent := slices.DeleteFunc(slices.Clone(f.bundles), func(b *trust.Bundle) bool { return own.Of(b.Domain()) != nil })
	return f.signed.Signed(own.Domain(), doc.Version, sent, by)
}

// federatedBundles parses the document's federated bundles.
func federatedBundles(doc *document.Document) ([]*trust.Bundle, error) {
	var out []*trust.Bundle
	for _, name := range slices.Sorted(maps.Keys(doc.Federated)) {
		td, err := trust.ParseDomain(name)
		if err != nil {
			return nil, err
		}
		parsed, err := spiffebundle.Parse(td, doc.Federated[name].Bundle)
		if err != nil {
			return nil, err
		}
		b, err := parsed.Trust()
		if err != nil {
			return nil, err
		}
		out = append(out, b)
	}
	return out, nil
}

package jwtkeys

import (
	"bytes"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// publisher signs the JWT keys of all trust domains with the bundle key, and gives them to this server's agents.
type publisher struct {
	authority Authority
	agents    Agents
	bundleKey BundleKey
	logger    *slog.Logger
	published atomic.Pointer[published]
}

// published is what was last given to the hub.
type published struct {
	// version is that of the document. since is the version in which the keys or their signer last changed.
	version, since uint64
	signer         *trust.BundleSigner
	bundles        []*chanceryv1.JWTBundle
	federated      map[string]federatedKeys // by trust domain
}

// federatedKeys caches the JWKS of a stored bundle.
type federatedKeys struct{ stored, jwks []byte }

// publish sends the keys of a document to the agents.
func (p *publisher) publish(doc *document.Document) error {
	old := p.published.Load()
	if old.version == doc.Version {
		return nil
	}
	out := &published{version: doc.Version, since: doc.Version, federated: p.federatedKeys(doc, old.federated)}
	own, err := WorkloadBundles(doc, p.authority.Domain(), 0)
	if err != nil {
		return err
	}
	add := func(td string, jwks []byte) {
		if jwks != nil {
			out.bundles = append(out.bundles, &chanceryv1.JWTBundle{TrustDomain: td, Jwks: jwks})
		}
	}
	for _, b := range own {
		add(b.Domain.String(), encodeSet(b.Keys)) // they were checked when they were stored
	}
	for _, name := range slices.Sorted(maps.Keys(out.federated)) {
		add(name, out.federated[name].jwks)
	}
	signer, err := p.bundleKey.BundleSigner()
	if err != nil {
		return fmt.Errorf("signing JWT bundles for agents: %w", err)
	}
	out.signer = signer
	same := func(a, b *chanceryv1.JWTBundle) bool { return proto.Equal(a, b) }
	if old.version != 0 && slices.EqualFunc(old.bundles, out.bundles, same) && old.signer.Public().Equal(signer.Public()) {
		out.since = old.since
	}
	data, err := proto.MarshalOptions{Deterministic: true}.Marshal(
		&chanceryv1.JWTBundles{Version: doc.Version, Bundles: out.bundles})
	if err != nil {
		return fmt.Errorf("encoding JWT bundles for agents: %w", err)
	}
	signature := signer.SignJWTBundles(data)
	if err := signer.Err(signature); err != nil {
		return err
	}
	if err := p.agents.PublishJWT(hub.JWTUpdate{
		Bundles: &chanceryv1.SignedJWTBundles{Bundles: data, Signature: signature, Key: signer.Public()},
		Version: out.version, Since: out.since, Empty: len(out.bundles) == 0,
	}); err != nil {
		return err
	}
	p.published.Store(out)
	return nil
}

// federatedKeys returns the JWT keys of the federated bundles, parsing only those that changed.
func (p *publisher) federatedKeys(doc *document.Document, cached map[string]federatedKeys) map[string]federatedKeys {
	all := map[string]federatedKeys{}
	for name, f := range doc.Federated {
		if have, ok := cached[name]; ok && bytes.Equal(have.stored, f.Bundle) {
			all[name] = have
			continue
		}
		one := federatedKeys{stored: f.Bundle}
		td, _ := trust.ParseDomain(name)                            // checked when the document was decoded
		if b, err := spiffebundle.Parse(td, f.Bundle); err == nil { // otherwise package federation logs it
			var omitted []string
			one.jwks, omitted = keySet(b)
			if len(omitted) > 0 {
				p.logger.Warn("ignoring invalid JWT keys of a federated bundle",
					"trust_domain", name, "keys", fmt.Sprintf("%.40q", omitted))
			}
		}
		all[name] = one
	}
	return all
}

// agentsBehind counts this server's agents that have not acknowledged the current keys.
func (p *publisher) agentsBehind() int { return p.agents.JWTBehind(p.published.Load().since) }

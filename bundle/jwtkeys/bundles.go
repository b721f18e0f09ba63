package jwtkeys

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// ownKeys returns this CA's published keys.
func ownKeys(s *document.DomainState) (all []document.SharedJWTKey, _ error) {
	for _, k := range s.JWTKeys.Published() {
		jwk, err := publicJWK(&k)
		if err != nil {
			return nil, err
		}
		data, err := jwk.MarshalJSON()
		if err != nil {
			return nil, fmt.Errorf("JWT key %s: %w", k.ID, err)
		}
		all = append(all, document.SharedJWTKey{ID: k.ID, JWK: data, Added: k.Created})
	}
	return all, nil
}

// publicKeys returns this CA's published keys and then others, with the given use. It inserts the use into each key's
// JSON as text, and parses none of the others, because every CA of a fleet does this for each version of its document.
func publicKeys(s *document.DomainState, others []document.SharedJWTKey, use string) ([]spiffebundle.Key, error) {
	own, err := ownKeys(s)
	if err != nil {
		return nil, err
	}
	var all []spiffebundle.Key
	start := []byte(`{"use":"` + use + `",`)
	for _, k := range slices.Concat(own, others) {
		if bytes.HasPrefix(k.JWK, []byte(`{"`)) {
			all = append(all, spiffebundle.Key{Use: use, ID: k.ID, JWK: slices.Concat(start, k.JWK[1:])})
		}
	}
	return all, nil
}

// encodeSet returns keys as a JWKS, or nil if there are none.
func encodeSet(keys []spiffebundle.Key) []byte {
	if len(keys) == 0 {
		return nil
	}
	set := []byte(`{"keys":[`)
	for _, k := range keys {
		set = append(append(set, k.JWK...), ',')
	}
	return append(set[:len(set)-1], "]}"...)
}

// SPIFFEBundles returns the bundle of each of a CA's trust domains, the current one first. All share the JWT keys of
// the fleet, except former trust domains, which have no roots either.
func SPIFFEBundles(doc *document.Document, td trust.Domain, hint time.Duration) ([]*spiffebundle.Bundle, error) {
	own, err := doc.Bundle(td)
	if err != nil {
		return nil, err
	}
	state := doc.Of(td)
	keys, err := publicKeys(state, state.Hierarchy().FleetJWTKeys(), spiffebundle.UseJWT)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(keys, func(a, b spiffebundle.Key) int { return strings.Compare(a.ID, b.ID) })
	var all []*spiffebundle.Bundle
	for _, roots := range append([]*trust.Bundle{own}, own.MigrationBundles()...) {
		b := spiffebundle.FromTrust(roots, hint)
		b.Sequence = state.Sequence()
		if len(b.Roots) > 0 {
			b.Keys = keys
		}
		all = append(all, b)
	}
	return all, nil
}

// keySet returns a bundle's JWT keys as a JWKS, or nil if it has none. It omits invalid keys, so that one bad federated
// key cannot make agents reject an update.
func keySet(b *spiffebundle.Bundle) (jwks []byte, omitted []string) {
	var keys []spiffebundle.Key
	for _, k := range b.Keys {
		if k.Use != spiffebundle.UseJWT {
			continue
		}
		if jwk := new(jose.JSONWebKey); jwk.UnmarshalJSON(k.JWK) != nil || !jwk.Valid() || !jwk.IsPublic() {
			omitted = append(omitted, k.ID)
			continue
		}
		keys = append(keys, k)
	}
	return encodeSet(keys), omitted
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
func (c *Controller) publish(doc *document.Document) error {
	old := c.published.Load()
	if old.version == doc.Version {
		return nil
	}
	out := &published{version: doc.Version, since: doc.Version, federated: c.federatedKeys(doc, old.federated)}
	own, err := WorkloadBundles(doc, c.env.Authority.Domain(), 0)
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
	signer, err := c.env.BundleKey.BundleSigner()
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
	if err := c.env.Agents.PublishJWT(hub.JWTUpdate{
		Bundles: &chanceryv1.SignedJWTBundles{Bundles: data, Signature: signature, Key: signer.Public()},
		Version: out.version, Since: out.since, Empty: len(out.bundles) == 0,
	}); err != nil {
		return err
	}
	c.published.Store(out)
	return nil
}

// federatedKeys returns the JWT keys of the federated bundles, parsing only those that changed.
func (c *Controller) federatedKeys(doc *document.Document, cached map[string]federatedKeys) map[string]federatedKeys {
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
				c.env.Logger.Warn("ignoring invalid JWT keys of a federated bundle",
					"trust_domain", name, "keys", fmt.Sprintf("%.40q", omitted))
			}
		}
		all[name] = one
	}
	return all
}

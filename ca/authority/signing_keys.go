package authority

import (
	"context"
	"crypto"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
)

// Keys returns the keys to health-check: those of the signing issuers, which the server needs, and those of their roots
// unless they are external. A bundle key in the key store is checked too.
func (s *Signing) Keys() []keys.Watched {
	out := []keys.Watched{}
	if in := s.inUse.Load(); in != nil {
		out = append(out, keys.Watched{
			Name: s.KeyName(), Open: func(context.Context) (crypto.Signer, error) { return in.Key, nil },
		})
	}
	state := s.replica.Document().OrEmpty(s.config.Domain)
	if p := s.pair.Load(); p != nil && p.Second.Issuer != nil {
		out = append(out, keys.Watched{
			Name: s.SecondKey(), Open: func(context.Context) (crypto.Signer, error) { return p.Second.Key, nil },
		})
	}
	if b := state.BundleKey; b != nil && b.KeyRef != "" {
		out = append(out, keys.Watched{Name: "bundle key " + b.Pin(), Open: func(ctx context.Context) (crypto.Signer, error) {
			return b.Open(ctx, s.config.Domain, s.config.Sealer, s.config.Keys)
		}})
	}
	for root := range state.Authorities.OfKind(document.KindRoot) {
		aboveSecond := state.Succession().Second() != nil && root.ID == state.Rotation.ToRoot
		inUse := root.State == document.StateActive || aboveSecond
		if !inUse || !root.HasKey() {
			continue
		}
		out = append(out, keys.Watched{Name: "root " + root.ID, Open: func(ctx context.Context) (crypto.Signer, error) {
			return root.OpenKey(ctx, s.config.Domain, s.config.Sealer, s.config.Keys)
		}})
	}
	return out
}

// SecondKey names the key of the issuer of a migration's other trust domain, as in Keys; empty if none signs.
func (s *Signing) SecondKey() string {
	if p := s.pair.Load(); p != nil && p.Second.Issuer != nil {
		return "issuer " + p.Second.SKI()
	}
	return ""
}

// KeyName names the active issuer's key, as in Keys.
func (s *Signing) KeyName() string {
	if in := s.inUse.Load(); in != nil {
		return "issuer " + in.SKI()
	}
	return ""
}

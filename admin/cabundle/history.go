// Package cabundle finds the CA's stolen and retired roots in the caBundles of a cluster, and removes them.
//
// cert-manager's cainjector only appends to a caBundle, so a root stays trusted there until it expires. The right to
// change all webhooks amounts to that of a cluster admin. The server therefore only reports such roots, and a command
// removes them with the admin's own credentials.
package cabundle

import (
	"bytes"
	"crypto/x509"
	"encoding/hex"
	"maps"
	"slices"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/kube/certmanager"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// History knows the roots that a CA has and has had.
type History struct{ *adminv1.RootHistory }

// HistoryOf returns the history of a CA. domain is any of its trust domains.
func HistoryOf(s *document.DomainState, domain trust.Domain) History {
	h := &adminv1.RootHistory{
		Stolen: slices.Sorted(maps.Keys(s.Taints().StolenRoots())), TrustDomains: []string{domain.String()},
	}
	for a := range s.Authorities.OfKind(document.KindRoot) {
		h.Trusted = append(h.Trusted, a.ID)
	}
	rotations := collect.Map(s.Past, func(r document.PastRotation) *document.Rotation { return &r.Rotation })
	if s.Rotation != nil {
		rotations = append(rotations, s.Rotation)
	}
	for _, r := range rotations {
		for _, id := range []string{r.FromRoot, r.ToRoot} {
			if id != "" && !slices.Contains(h.Trusted, id) && !slices.Contains(h.Stolen, id) {
				h.Retired = collect.AppendNew(h.Retired, id)
			}
		}
		if m := r.Migration; m != nil {
			h.TrustDomains = collect.AppendNew(h.TrustDomains, m.From, m.To)
		}
	}
	return History{h}
}

// Unwanted returns the IDs of the stolen roots in a caBundle, and those of the retired ones.
func (h History) Unwanted(b *certmanager.Bundle) (stolen, retired []string) {
	for _, root := range b.Roots {
		switch id := pki.ID(root); {
		case slices.Contains(h.Stolen, id):
			stolen = collect.AppendNew(stolen, id)
		case slices.Contains(h.Trusted, id):
		case slices.Contains(h.Retired, id), h.isForgotten(root, b):
			retired = collect.AppendNew(retired, id)
		}
	}
	return stolen, retired
}

// isForgotten recognizes a root that was retired before the rotations that the CA remembers. It names one of the CA's
// trust domains, and is in a caBundle that is injected from one of the CA's Secrets, which no longer has it. The name
// alone would also match the root of another CA.
func (h History) isForgotten(root *x509.Certificate, b *certmanager.Bundle) bool {
	if b.Source == nil || b.Source.Secret == nil || pki.HasID(b.Source.Secret.Roots, pki.KeyID(root)) {
		return false
	}
	return bytes.Equal(root.RawSubject, root.RawIssuer) && len(root.URIs) == 1 && root.URIs[0].Scheme == "spiffe" &&
		slices.Contains(h.TrustDomains, root.URIs[0].Host)
}

// Strands reports whether the certificate in a Certificate's Secret is known to lead to no root that the CA still has.
// c may be nil.
func (h History) Strands(c *certmanager.Certificate) bool {
	if c == nil || c.Secret == nil {
		return false
	}
	trusted := func(id []byte) bool { return slices.Contains(h.Trusted, hex.EncodeToString(id)) }
	return !trusted(c.Secret.IssuerKeyID) && !slices.ContainsFunc(c.Secret.Chain, func(x *x509.Certificate) bool {
		return trusted(pki.ParentID(x, c.Secret.Roots))
	})
}

// Name names a caBundle in messages.
func Name(b *certmanager.Bundle) string {
	if b.Webhook != "" {
		return b.Kind + " " + b.Name + ", webhook " + b.Webhook
	}
	return b.Kind + " " + b.Name
}

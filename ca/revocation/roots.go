package revocation

import (
	"context"
	"crypto/x509"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/pki"
)

// rootTimeout bounds the use of a root's key, which delays the issuers' CRLs.
const rootTimeout = 5 * time.Second

// rootCRL is the state of one root's CRL.
type rootCRL struct {
	signed
	failed time.Time // of the last attempt; zero if it succeeded
}

// rootCRLs returns the CRLs of the roots whose keys this CA has, for verifiers that check the whole chain. They are
// empty: a compromised issuer rotates its root, and listing it would reject workloads before they are re-issued.
//
// A root's key signs only at half of its CRL's lifetime, not for each revocation. Its failure is logged and delays
// nothing else. Caller holds mu.
func (m *Manager) rootCRLs(
	ctx context.Context, doc *authority.Document, issuers []authority.CRLSigner, now time.Time,
) (lists [][]byte) {
	next := map[string]rootCRL{}
	for _, a := range doc.Of(m.config.Domain).Authorities {
		if a.Kind != document.KindRoot || !a.HasKey() {
			continue
		}
		cert, err := a.X509()
		if err != nil || now.After(cert.NotAfter) || !pki.Allows(cert, x509.KeyUsageCRLSign) ||
			slices.ContainsFunc(issuers, func(s authority.CRLSigner) bool { return pki.SameCA(s.Chain[0], cert) }) {
			continue
		}
		r := m.roots[a.ID]
		due := r.number != m.at.Number && r.ends.Before(cert.NotAfter) && r.ends.Sub(now) < m.at.Until.Sub(m.at.Time)/2
		if due && now.Sub(r.failed) >= reviewEvery {
			x, err := m.signRoot(ctx, doc, a.ID)
			if err == nil {
				r = rootCRL{signed: x}
			} else {
				if r.failed.IsZero() && ctx.Err() == nil {
					m.config.Logger.Warn("cannot sign a root's CRL, which nginx and libpq need; retrying every minute",
						"root", a.ID, "reason", err.Error())
				}
				r.failed = now
			}
		}
		if next[a.ID] = r; now.Before(r.ends) {
			lists = append(lists, r.der)
		}
	}
	m.roots = next
	return lists
}

// signRoot signs a root's CRL with the number and times of the current listing, so that replicas agree on the content
// of each number.
func (m *Manager) signRoot(ctx context.Context, doc *authority.Document, id string) (signed, error) {
	ctx, cancel := context.WithTimeout(ctx, rootTimeout)
	defer cancel()
	root, err := m.config.Authority.RootSigner(ctx, doc, id)
	if err != nil {
		return signed{}, err
	}
	// A key store's signer takes no context, so a slow signature is abandoned.
	type result struct {
		signed
		err error
	}
	done, request := make(chan result, 1), m.at.request(root)
	request.UserCertsOnly = false // it covers issuers
	go func() {
		x, err := signCRL(ctx, root, request)
		done <- result{x, err}
	}()
	select {
	case r := <-done:
		return r.signed, r.err
	case <-ctx.Done():
		return signed{}, ctx.Err()
	}
}

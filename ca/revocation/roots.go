package revocation

import (
	"context"
	"crypto/x509"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/trust/pki"
)

const (
	// rootWait is how long the issuers' CRLs wait for a root's key. A later review collects a slower signature.
	rootWait = 5 * time.Second
	// rootOpenTimeout bounds opening a root's key, in the key stores that can cancel that.
	rootOpenTimeout = 30 * time.Second
)

// rootCRL is the state of one root's CRL.
type rootCRL struct {
	signed
	failed  time.Time    // of the last attempt; zero if it succeeded
	attempt *rootAttempt // nil unless one has yet to be collected
	slow    bool         // an attempt has outlasted rootWait since the last success, so none is waited for
}

// rootAttempt is one use of a root's key. Its result may be read once done is closed.
type rootAttempt struct {
	done chan struct{}
	crl  signed
	err  error
}

// rootCRLs returns the CRLs of the roots whose keys this CA has, for verifiers that check the whole chain. They are
// empty: a compromised issuer rotates its root, and listing it would reject workloads before they are re-issued.
//
// A root's key signs only at half of its CRL's lifetime, not for each revocation. Its failure is logged, and a
// key that hangs delays the other CRLs only once. Caller holds mu.
func (m *Manager) rootCRLs(
	ctx context.Context, doc *document.Document, issuers []authority.CRLSigner, now time.Time,
) (lists [][]byte) {
	next := map[string]rootCRL{}
	for _, a := range doc.Of(m.config.Domain).Authorities {
		if a.Kind != document.KindRoot || !a.HasKey() {
			continue
		}
		cert, err := a.X509()
		// Skip a root that cannot sign a CRL, and one that issues directly, which has an issuer's CRL.
		if err != nil || !pki.Current(cert, now) || !pki.Allows(cert, x509.KeyUsageCRLSign) ||
			slices.ContainsFunc(issuers, func(s authority.CRLSigner) bool { return pki.SameCA(s.Chain[0], cert) }) {
			continue
		}
		r := m.roots[a.ID]
		if r.nextUpdate.After(m.listing.Until) && r.number != m.listing.Number { // it may be dated in the future
			r.signed = signed{}
		}
		// A new CRL needs a new number, must be able to last longer, and is due once half of the lifetime is left.
		due := r.number != m.listing.Number && r.nextUpdate.Before(cert.NotAfter) &&
			r.nextUpdate.Sub(now) < m.listing.Until.Sub(m.listing.Time)/2
		if due && r.attempt == nil && now.Sub(r.failed) >= reviewEvery {
			r.attempt = m.signRoot(ctx, doc, a.ID)
			r.slow = r.slow || !r.attempt.wait(ctx, m.rootWait)
		}
		if r.attempt != nil {
			r = m.collect(r, a.ID, now)
		}
		if next[a.ID] = r; now.Before(r.nextUpdate) {
			lists = append(lists, r.der)
		}
	}
	m.roots = next
	return lists
}

// signRoot starts to sign a root's CRL with the number and times of the current listing, so that replicas agree on the
// content of each number. It works in the background, because a key store may ignore the context and never return.
// Caller holds mu.
func (m *Manager) signRoot(ctx context.Context, doc *document.Document, id string) *rootAttempt {
	a := &rootAttempt{done: make(chan struct{})}
	at := m.listing
	go func() {
		defer close(a.done)
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), rootOpenTimeout)
		defer cancel()
		root, err := m.config.Authority.CRLs.RootSigner(ctx, doc, id)
		a.err = err
		if err == nil {
			a.crl, a.err = signCRL(ctx, root, at.request(root))
		}
	}()
	return a
}

// wait reports whether the attempt finishes in time.
func (a *rootAttempt) wait(ctx context.Context, limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return clock.Await(ctx, a.done)
}

// collect applies the result of a root's attempt, if it has finished.
func (m *Manager) collect(r rootCRL, id string, now time.Time) rootCRL {
	select {
	case <-r.attempt.done:
	default:
		return r
	}
	if r.attempt.err == nil {
		return rootCRL{signed: r.attempt.crl}
	}
	if r.failed.IsZero() {
		m.config.Logger.Warn("cannot sign a root's CRL, which nginx and libpq need; retrying",
			"root", id, "reason", r.attempt.err.Error())
	}
	r.failed = now
	r.attempt = nil
	return r
}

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

// rootCRLs signs the CRLs of roots.
type rootCRLs struct {
	config *Config

	byID map[string]rootCRL
	wait time.Duration // the constant rootWait, which tests shorten
}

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

// update returns the CRLs of the roots whose keys this CA has, for verifiers that check the whole chain. They are
// empty: a compromised issuer rotates its root, and listing it would reject workloads before they are re-issued.
//
// A root's key signs only at half of its CRL's lifetime, not for each revocation. Its failure is logged, and a
// key that hangs delays the other CRLs only once.
func (k *rootCRLs) update(
	ctx context.Context, doc *document.Document, l *listing, issuers []authority.CRLSigner, now time.Time,
) (lists [][]byte) {
	next := map[string]rootCRL{}
	for _, a := range doc.Of(k.config.Domain).Authorities {
		if a.Kind != document.KindRoot || !a.HasKey() {
			continue
		}
		cert, err := a.X509()
		// Skip a root that cannot sign a CRL, and one that issues directly, which has an issuer's CRL.
		if err != nil || !pki.Current(cert, now) || !pki.Allows(cert, x509.KeyUsageCRLSign) ||
			slices.ContainsFunc(issuers, func(s authority.CRLSigner) bool { return pki.SameCA(s.Chain[0], cert) }) {
			continue
		}
		r := k.byID[a.ID]
		if r.nextUpdate.After(l.Until) && r.number != l.Number { // it may be dated in the future
			r.signed = signed{}
		}
		// A new CRL needs a new number, must be able to last longer, and is due once half of the lifetime is left.
		due := r.number != l.Number && r.nextUpdate.Before(cert.NotAfter) &&
			r.nextUpdate.Sub(now) < l.Until.Sub(l.Time)/2
		if due && r.attempt == nil && now.Sub(r.failed) >= reviewEvery {
			r.attempt = k.start(ctx, doc, l, a.ID)
			r.slow = r.slow || !r.attempt.wait(ctx, k.wait)
		}
		if r.attempt != nil {
			r = k.collect(r, a.ID, now)
		}
		if next[a.ID] = r; now.Before(r.nextUpdate) {
			lists = append(lists, r.der)
		}
	}
	k.byID = next
	return lists
}

// start starts to sign a root's CRL with the number and times of a listing, so that replicas agree on the
// content of each number. It works in the background, because a key store may ignore the context and never return.
func (k *rootCRLs) start(ctx context.Context, doc *document.Document, at *listing, id string) *rootAttempt {
	a := &rootAttempt{done: make(chan struct{})}
	go func() {
		defer close(a.done)
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), rootOpenTimeout)
		defer cancel()
		root, err := k.config.Authority.CRLs.RootSigner(ctx, doc, id)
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
func (k *rootCRLs) collect(r rootCRL, id string, now time.Time) rootCRL {
	select {
	case <-r.attempt.done:
	default:
		return r
	}
	if r.attempt.err == nil {
		return rootCRL{signed: r.attempt.crl}
	}
	if r.failed.IsZero() {
		k.config.Logger.Warn("cannot sign a root's CRL, which nginx and libpq need; retrying",
			"root", id, "reason", r.attempt.err.Error())
	}
	r.failed = now
	r.attempt = nil
	return r
}

package client

import (
	"crypto/x509"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/trust"
)

// bundleCache holds the newest roots with their CRLs, which come from Sync and with each SVID. It is safe for
// concurrent use.
type bundleCache struct {
	domain trust.Domain                        // Config.Domain
	roots  func() ([]*x509.Certificate, error) // Config.Roots
	pinned *PinnedTrust

	uncovered notify.Signal // an SVID has arrived whose issuer has no CRL yet, so Sync should reconnect now

	mu   sync.Mutex    // guards last
	last *trust.Bundle // nil before the first
}

// newest returns the newest roots with their CRLs, or nil.
func (b *bundleCache) newest() *trust.Bundle {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.last
}

// set replaces the bundle with one that verifyUpdate has returned.
func (b *bundleCache) set(bundle *trust.Bundle) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.last = bundle
}

// verifyUpdate verifies an update, by itself and against the last one. It returns the update's roots and CRLs.
func (b *bundleCache) verifyUpdate(u *chanceryv1.SyncUpdate, now time.Time) (*trust.Bundle, error) {
	return b.pinned.Update(u, b.newest(), now)
}

// takeResult returns the chain of the i-th result and its bundle, if the pinned trust state accepts the roots that came
// with it. Unless the bundle is older, it also becomes the newest. It inherits the last bundle's CRLs, except from an
// earlier epoch, that is, under an earlier bundle key.
func (b *bundleCache) takeResult(resp *chanceryv1.IssueResponse, i int) ([]*x509.Certificate, *trust.Bundle, error) {
	result := resp.GetResults()[i]
	if r := result.GetRefusal(); r != nil {
		return nil, nil, refusedOf(r)
	}
	chain, err := ParseCertificates(result.GetCertificate().GetChain())
	if err != nil {
		return nil, nil, fmt.Errorf("reading certificate: %w", err)
	}
	bundle, err := b.pinned.TakeAnswer(chain, resp.GetBundle(), resp.GetSignedBundle())
	if err != nil {
		return nil, nil, err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	var crls, forFiles *trust.CRLs // only Sync brings them
	first := b.last == nil || b.last.Epoch() < bundle.Epoch()
	if !first {
		crls = b.last.CRLs()
		forFiles = b.last.FileCRLs()
	}
	if !crls.Empty() && crls.Covers(chain[0], time.Now()) != nil {
		b.uncovered.Notify()
	}
	// Without a pinned key, bundles are unsigned, so the latest answer is used whatever its generation.
	noOlder := first || (bundle.Epoch() == b.last.Epoch() && bundle.Generation() >= b.last.Generation())
	if noOlder || !b.pinned.Pinned() {
		b.last = bundle.WithCRLs(crls).WithFileCRLs(forFiles)
	}
	return chain, bundle, nil
}

// serverBundle returns the roots that verify a server: the configured ones and those of the newest bundle. The file may
// lag behind a rotation, or be ahead of one that this agent missed. A root that was removed from the bundle is excluded
// even if the file still lists it: an attacker with its key could otherwise collect the agent's tokens.
func (b *bundleCache) serverBundle() (*trust.Bundle, error) {
	roots, err := b.roots()
	last := b.newest()
	known := b.pinned.Bundle()
	if err != nil && last == nil && known == nil {
		return nil, err
	}
	roots = slices.DeleteFunc(slices.Clone(roots), b.pinned.HasLeft) // do not modify the source's slice
	var crls *trust.CRLs
	if last != nil && (known == nil || known.Epoch() == last.Epoch()) {
		crls = last.CRLs() // reject a server with a revoked certificate
	}
	// The pinned trust state sees every bundle first, so its roots are at least as new as those of last.
	if known != nil {
		last = known
	}
	if last == nil {
		return trust.NewBundle(b.domain, 0, roots)
	}
	bundle, err := JoinRoots(b.domain, last, roots)
	if err != nil {
		return nil, err
	}
	return bundle.WithCRLs(crls), nil
}

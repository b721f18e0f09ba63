package agent

import (
	"crypto/x509"
	"errors"
	"time"

	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sync/client"
)

// refusalRevoked is the reason with which a server refuses a revoked identity. It equals csr.ReasonRevoked.
const refusalRevoked = "IDENTITY_REVOKED"

// revocation records that a server refused to replace an SVID because its identity is revoked.
type revocation struct{ leaf *x509.Certificate } // nil if there was no SVID

// observeRevocation records the current SVID as revoked, if err is a server's refusal for that reason.
func (k *IdentityManager) observeRevocation(err error) {
	if r, ok := errors.AsType[*client.Refused](err); ok && r.Reason == refusalRevoked {
		var at revocation
		if id, _ := k.Current(); id != nil {
			at.leaf = id.Leaf()
		}
		k.revocation.Store(&at)
	}
}

// retryIfRestored cuts short the backoff of a renewal that a server has refused, once the identity is not revoked. An
// identity without an SVID gets no JWT-SVID either.
func (k *IdentityManager) retryIfRestored() {
	list, _ := k.config.Client.Closures.Current()
	if k.refusalReason() == refusalRevoked && !list.Blocks(k.requester.id) {
		k.Retry(time.Second)
	}
}

// revoked reports whether the current SVID or its identity is revoked. That lasts until a new SVID arrives, even after
// the old one has expired and left the CRL.
func (k *IdentityManager) revoked() bool {
	id, _ := k.Current()
	refused := k.revocation.Load()
	if id == nil {
		return refused != nil
	}
	return (refused != nil && id.Leaf().Equal(refused.leaf)) || id.Bundle.FileCRLs().Check(id.Leaf()) != nil
}

// unlessRevoked returns a source whose views are empty while a caller's identity is revoked. A node agent keeps
// receiving updates for its other pods, so the server cannot withhold them from this one.
func unlessRevoked(revoked func() bool, source sds.Source) sds.Source {
	return func() (*sds.View, <-chan struct{}) {
		view, changed := source()
		if revoked() {
			return new(sds.View), changed
		}
		return view, changed
	}
}

package agent

import (
	"context"
	"crypto/x509"
	"errors"
	"time"

	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/socket"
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

// unlessRevoked returns a source whose views are empty while a proxy's identity is revoked. A node agent keeps
// receiving the mesh for its other pods, so the server cannot withhold it from this one.
func unlessRevoked(revoked func() bool, source sds.Source) sds.Source {
	return func() (*sds.View, <-chan struct{}) {
		view, changed := source()
		if revoked() {
			return new(sds.View), changed
		}
		return view, changed
	}
}

func (s *sidecar) revocationOf(context.Context, socket.Peer) func() bool { return s.manager.revoked }

func (n *node) revocationOf(_ context.Context, peer socket.Peer) func() bool {
	k := n.managerOf(peer)
	return func() bool { return k == nil || k.revoked() }
}

// managerOf returns the manager of the SVID of a peer's pod, or nil if the pod is unknown.
func (n *node) managerOf(peer socket.Peer) *IdentityManager {
	n.mu.Lock()
	defer n.mu.Unlock()
	if p := n.pods[peer.PodUID]; p != nil {
		return p.IdentityManager
	}
	return nil
}

// revocationOf returns a function that reports whether the process's default identity is revoked or gone. It follows
// the list of registrations, because an update of a registration replaces its manager.
func (m *machine) revocationOf(ctx context.Context, peer socket.Peer) func() bool {
	c, list, err := m.callerOf(ctx, peer)
	if err != nil {
		return func() bool { return true }
	}
	go c.follow(ctx, list)
	return func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return len(c.matched) == 0 || c.matched[0].revoked()
	}
}

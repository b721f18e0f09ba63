package csr

import (
	"context"
	"encoding/hex"
	"log/slog"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/rotate/evidence"
)

// recipient describes to the ledger who gets the certificate of one request. It implements signing.Recipient.
type recipient struct {
	recorder *recorder
	caller   *caller
	grant    *grant
	request  *certRequest
}

// recorder holds what all recipients share.
type recorder struct {
	clusters clusterSet
	logger   *slog.Logger
	observer Observer // may be nil
}

// Record tells the ledger who was issued a certificate.
func (r *recipient) Record(ctx context.Context, ledger *evidence.Ledger, cert *ca.Certificate) {
	g := r.grant
	switch {
	case r.request.trial: // keep it out of the ledger, so that no rotation waits for it
		r.recorder.logger.Info("issued a trial certificate", "spiffe_id", g.id.String(), "issuer", g.by.Issuer().SKI())
	case len(r.request.agent) > 0:
		r.recordAgent(ledger, g.by.Leaf(cert))
	default:
		r.recordClient(ctx, ledger, g.by.Leaf(cert))
	}
}

// recordAgent records the certificate of an agent, which reports by itself which certificates and roots it uses.
func (r *recipient) recordAgent(ledger *evidence.Ledger, leaf evidence.Leaf) {
	c := r.caller
	nodeMode := r.request.pod != ""
	origin := r.recorder.clusters.origin(*c, nodeMode)
	ledger.Recorder.ToAgentFrom(c.ID.String(), r.request.agent, c.attestation.PodHash, origin, leaf)
	if o := r.recorder.observer; o != nil {
		o.IssuedToAgent(AgentCertificate{c.Caller, r.grant.id, leaf, r.grant.att.PodHash, nodeMode})
	}
}

// recordClient records the certificate of any other client. The ledger has only this record of it, in which
// leaf.Generation is the generation of the bundle that the client is taken to have.
func (r *recipient) recordClient(ctx context.Context, ledger *evidence.Ledger, leaf evidence.Leaf) {
	c := r.caller
	g := r.grant
	if closeIfRetired(ctx, g.by.Issuer().Bundle()) {
		// The client counts as lacking the current bundle until it has called on a new connection.
		leaf.Generation = 0
	}
	who := c.client(g.id.String(), g.exact)
	who.NodeKey = r.recorder.clusters.nodeHash(*c)
	who.API = r.request.api
	who.CallerPod = c.pod()
	if r.request.linkerd != nil {
		// The response has no roots, so a Linkerd proxy keeps those that it started with.
		who.FixedRoots = true
		who.PodName = c.PodName
		leaf.Generation = 0
	}
	if c.shown != nil {
		who.Shown = hex.EncodeToString(c.shown.SerialNumber.Bytes())
	}
	ledger.Recorder.ToClient(who, leaf)
}

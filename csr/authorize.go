package csr

import (
	"context"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/csr/signing"
	"github.com/chancery-project/chancery/trust"
)

// certRequest is one certificate request, from any API.
type certRequest struct {
	csr      []byte // DER
	identity string // empty: the caller's own
	lifetime time.Duration
	api      string          // apiNative, apiIstio or apiLinkerd
	agent    []byte          // ID of the consumer table that will track the certificate; empty for a client without one
	pod      string          // UID of the pod that a node agent requests it for
	linkerd  *linkerdRequest // replaces csr
	keyTypes []string        // the key types that the client can generate if it is asked to
	trial    bool            // it asks for a short-lived certificate from a rotation's next issuer
	replaces []byte          // key identifier of the issuer of the client's current SVID; empty if it is unknown

	registration string    // ID of the registration that a machine requests it for
	expiry       time.Time // of the client's current SVID; unverified, and used only for admission
	invalid      *Denial   // set if this request could not be decoded; the rest of its batch goes on
}

// order is an authorized request: who gets a certificate, and what goes into it.
type order struct {
	grant
	signing.ByProfile
}

// authorizer turns the requests of authenticated callers into orders. It is safe for concurrent use.
type authorizer struct {
	grantor  *grantor
	validity *validity
	issuers  *issuerSource
	clusters clusterSet
	outcomes *outcomeLog

	aliases        []trust.Domain
	profile        *ca.Profile
	machineProfile *ca.Profile // for machines, and for the registrations of pods
	names          Names       // may be nil
	derivesNames   func() bool // may be nil
}

// authorize checks a request and its CSR, and returns what to sign. The caller holds an admission slot.
func (a *authorizer) authorize(ctx context.Context, call *IssuerCall, c caller, r certRequest) (o order, d *Denial) {
	o.grant, d = a.grantor.identity(ctx, call, c, r)
	if d != nil {
		return order{}, d
	}
	if d := a.validity.stillAllowed(o.id, c); d != nil {
		return o, d
	}
	if d := a.issuers.chooseIssuer(ctx, call, r, &o.grant); d != nil {
		return o, d
	}
	lifetime, d := a.addChoices(ctx, c, r, &o.grant)
	if d != nil {
		return o, d
	}

	o.Profile = a.profile
	o.Request = ca.Request{ID: o.id, TTL: lifetime, Attestation: o.att, Requester: c.requester()}
	o.Request.DeriveName = a.derivesNames != nil && a.derivesNames()
	if r.trial {
		o.Request.TTL = min(a.profile.Lifetime(lifetime), trialTTL)
		// Only a trial certificate may come from an issuer before every client has its root. An auditor must be able to
		// recognize one.
		o.Request.Requester.Method += " (trial)"
	}
	// A registration, of a machine or of a pod, may grant an ID that is not a service account's.
	if c.Machine != "" || !o.account.IsZero() {
		o.Profile = a.machineProfile
	}
	if !o.account.IsZero() { // so that a revocation of the account finds the certificate
		o.Request.Requester.User = o.account.Path()
	}
	d = a.addKeyAndNames(call, c, r, &o)
	return o, d
}

// addKeyAndNames verifies the CSR, and gives the order its public key. The names never come from the CSR.
func (a *authorizer) addKeyAndNames(call *IssuerCall, c caller, r certRequest, o *order) *Denial {
	if l := r.linkerd; l != nil {
		o.Profile = l.profile
		o.Request.DNSIdentity = l.name
		o.Request.PublicKey = l.csr.PublicKey
		return checkPossession(l.csr)
	}
	key, d := parseCSR(r.csr, o.id, func(name string) bool { return call.Denotes(name, o.id, a.aliases) })
	if d != nil {
		return d
	}
	o.Request.PublicKey = key
	if d := o.checkKeyType(r.keyTypes); d != nil {
		return d
	}
	return a.addNames(c, o)
}

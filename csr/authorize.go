package csr

import (
	"context"
	"time"

	"github.com/chancery-project/chancery/ca"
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

// order is an authorized request, ready for package ca.
type order struct {
	grant
	issuer  *ca.Issuer
	profile *ca.Profile
	request ca.Request
}

// authorize checks a request and its CSR, and returns what to sign. The caller holds an admission slot.
func (s *Service) authorize(ctx context.Context, call *IssuerCall, c caller, r certRequest) (o order, d *Denial) {
	o.grant, d = s.identity(ctx, call, c, r)
	if d != nil {
		return order{}, d
	}
	if d := s.stillAllowed(o.id, c); d != nil {
		return o, d
	}
	if d := s.chooseIssuer(ctx, call, r, &o.grant); d != nil {
		return o, d
	}
	lifetime, d := s.addChoices(ctx, c, r, &o.grant)
	if d != nil {
		return o, d
	}

	o.profile = s.profile
	o.request = ca.Request{ID: o.id, TTL: lifetime, Attestation: o.att, Requester: c.requester()}
	o.request.DeriveName = s.derivesNames != nil && s.derivesNames()
	if r.trial {
		o.request.TTL = min(s.profile.Lifetime(lifetime), trialTTL)
		// Only a trial certificate may come from an issuer before every client has its root. An auditor must be able to
		// recognize one.
		o.request.Requester.Method += " (trial)"
	}
	// A registration, of a machine or of a pod, may grant an ID that is not a service account's.
	if c.Machine != "" || !o.account.IsZero() {
		o.profile = s.machineProfile
	}
	if !o.account.IsZero() { // so that a revocation of the account finds the certificate
		o.request.Requester.User = o.account.Path()
	}
	if d := s.addKeyAndNames(call, c, r, &o); d != nil {
		return o, d
	}

	var err error
	o.issuer, err = s.reserve(ctx, o.by.Issuer(), o.request.TTL)
	if err != nil {
		return o, notReady(err)
	}
	return o, nil
}

// addKeyAndNames verifies the CSR, and gives the order its public key. The names never come from the CSR.
func (s *Service) addKeyAndNames(call *IssuerCall, c caller, r certRequest, o *order) *Denial {
	if l := r.linkerd; l != nil {
		o.profile = l.profile
		o.request.DNSIdentity = l.name
		o.request.PublicKey = l.csr.PublicKey
		return checkPossession(l.csr)
	}
	key, d := parseCSR(r.csr, o.id, func(name string) bool { return call.Denotes(name, o.id, s.aliases) })
	if d != nil {
		return d
	}
	o.request.PublicKey = key
	if d := o.checkKeyType(r.keyTypes); d != nil {
		return d
	}
	return s.addNames(c, o)
}

package csr

import (
	"cmp"
	"fmt"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
)

// MachineRegistration is the ID of the implicit registration of a machine's own identity.
const MachineRegistration = "machine"

// ReasonRegistration means that the requested registration does not exist, or does not apply to the caller.
const ReasonRegistration = "REGISTRATION_UNKNOWN"

// Registrations holds the registrations of machines. Its methods do not block, and are safe for concurrent use.
type Registrations interface {
	// Identity returns the ID, in the current trust domain, that a registration grants to an enrolled machine.
	Identity(machine, uid, registration string) (id trust.ID, ok bool)
	// Of returns a machine's registrations, and a channel that is closed when they may have changed.
	Of(machine, uid string) (*chanceryv1.MachineRegistrations, <-chan struct{})
}

// registeredIdentity authorizes every request of a machine, and every request that names a registration. The identity
// follows a migration's plan. Revoking a machine's own identity also stops it from obtaining those of its workloads.
func (gr *grantor) registeredIdentity(call *IssuerCall, c caller, r certRequest) (grant, *Denial) {
	switch {
	case c.Machine == "" || gr.registrations == nil:
		return grant{}, notAllowed("%s is not an enrolled machine, so it cannot request a registration", c.ID)
	case r.pod != "":
		return grant{}, notAllowed("machine %s cannot request the identity of a pod", c.Machine)
	}
	if d := gr.validity.notRevoked(c.ID, nil); d != nil {
		return grant{}, d
	}
	registration := cmp.Or(r.registration, MachineRegistration)
	id, ok := gr.registrations.Identity(c.Machine, c.MachineUID, registration)
	var terms Terms
	if source, has := gr.registrations.(TermsSource); has && ok {
		terms, ok = source.Terms(registration)
	}
	if !ok {
		return grant{}, &Denial{
			Code: codes.PermissionDenied, Reason: ReasonRegistration,
			Detail:     fmt.Sprintf("machine %s has no registration %.80q", c.Machine, registration),
			RetryAfter: defaultRetry, // the agent may have it from a replica with a newer document
		}
	}
	g, d := registeredAs(call, c, r, id)
	g.terms = terms
	return g, d
}

// registeredAs grants id, the ID of a registration. If the request names an identity, that must have the same path.
// Over Istio's API, it is then issued in exactly the trust domain that was named.
func registeredAs(call *IssuerCall, c caller, r certRequest, id trust.ID) (grant, *Denial) {
	if r.identity == "" {
		return planned(call, id, new(c.attestation))
	}
	asked, err := call.ParseID(r.identity)
	switch {
	case err != nil:
		return grant{}, notAllowed("%v", err)
	case asked.Path() != id.Path():
		return grant{}, notAllowed("registration %s grants %s, not %s", cmp.Or(r.registration, MachineRegistration),
			id, asked)
	case r.api == hub.Istio:
		return exactly(call, asked, new(c.attestation))
	}
	return planned(call, id, new(c.attestation))
}

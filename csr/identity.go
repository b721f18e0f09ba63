package csr

import (
	"context"
	"fmt"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/trust"
)

// grant is the result of authorizing a request.
type grant struct {
	by      *Chains // of the issuer that signs it
	id      trust.ID
	att     *ca.Attestation // goes into the certificate
	exact   bool            // requested by name, so a migration must not change its trust domain
	terms   Terms           // of a registration
	account trust.ID        // of the pod, if a pod's registration is granted
}

// grantor decides which identity a caller gets, for a certificate or for a JWT-SVID. It is safe for concurrent use.
type grantor struct {
	clusters      clusterSet
	registrations Registrations // may be nil
	validity      *validity
}

// identity returns the ID to issue, its issuer and its attestation: the caller's own or, for a node agent, that of a
// pod on its node (ImpersonatedIdentity). During a migration to another trust domain, an identity is normally issued in
// the domain that the migration's plan assigns (planned). One that is requested by name over Istio's API, or by a node
// agent that names no pod, is issued in the requested domain or not at all (exactly).
func (gr *grantor) identity(ctx context.Context, call *IssuerCall, c caller, r certRequest) (grant, *Denial) {
	if c.Machine == "" && r.pod != "" && r.registration == syncwire.PodRegistration {
		return gr.podRegistration(ctx, call, c, r)
	}
	if c.Machine != "" || r.registration != "" {
		return gr.registeredIdentity(call, c, r)
	}
	if r.identity == "" && r.pod == "" {
		return planned(call, c.ID, new(c.attestation))
	}
	id, err := call.ParseID(r.identity)
	if err != nil {
		return grant{}, notAllowed("%v", err)
	}
	if r.pod != "" {
		return gr.podIdentity(ctx, call, c, id, r.pod)
	}
	if id.Path() == c.ID.Path() {
		if r.api == apiNative {
			return planned(call, id, new(c.attestation))
		}
		return exactly(call, id, new(c.attestation))
	}
	// The caller names another identity but no pod, as ztunnel does. Its node must run some pod of that account.
	namespace, account, ok := id.Workload()
	switch {
	case id.Reserved() || !ok:
		return grant{}, notAllowed("%s is not a workload identity", id)
	case c.Method != MethodToken || c.PodUID == "":
		return grant{}, &Denial{Code: codes.PermissionDenied, Reason: ReasonTokenNoPod, Detail: fmt.Sprintf(
			"to request %s, %s needs its pod's token", id, c.ID)}
	}
	if err := gr.clusters[c.Cluster].Cluster.OnNode(ctx, c.Caller, namespace, account); err != nil {
		return grant{}, asDenial(err)
	}
	return exactly(call, id, &ca.Attestation{Cluster: c.Cluster, Node: c.Node, Time: c.AttestedAt})
}

// planned returns an identity in the trust domain that the migration plan currently assigns to it.
func planned(call *IssuerCall, id trust.ID, att *ca.Attestation) (grant, *Denial) {
	by, as, err := call.For(id)
	if err != nil {
		return grant{}, notReady(err)
	}
	return grant{by: by, id: as, att: att}, nil
}

// exactly returns an identity unchanged, or a denial that names the identity to request instead.
func exactly(call *IssuerCall, id trust.ID, att *ca.Attestation) (grant, *Denial) {
	by, denied, err := call.As(id)
	switch {
	case err != nil:
		return grant{}, notReady(err)
	case denied != nil:
		return grant{}, &Denial{Code: codes.PermissionDenied, Reason: ReasonDomain, Detail: denied.Error()}
	}
	return grant{by: by, id: id, att: att, exact: true}, nil
}

func notAllowed(format string, args ...any) *Denial {
	return &Denial{Code: codes.PermissionDenied, Reason: ReasonIdentity, Detail: fmt.Sprintf(format, args...)}
}

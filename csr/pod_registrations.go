package csr

import (
	"context"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/trust"
)

// registeringCluster is a Cluster whose pods may have registrations. A registration gives a pod a further SPIFFE ID,
// besides that of its service account.
type registeringCluster interface {
	// PodRegistration returns the service account of the pod with this UID on the caller's node, and the terms of the
	// pod's registration for the ID with this path.
	PodRegistration(caller Caller, uid, path string) (namespace, account string, _ Terms, _ error)
}

// podRegistration authorizes a node agent's request for one of a pod's registrations. The agent must also be entitled
// to the pod's service account, and that must not be revoked.
func (gr *grantor) podRegistration(ctx context.Context, call *IssuerCall, c caller, r certRequest) (grant, *Denial) {
	id, err := call.ParseID(r.identity)
	if err != nil {
		return grant{}, notAllowed("%v", err)
	}
	cluster, ok := gr.clusters[c.Cluster].Cluster.(registeringCluster)
	if !ok {
		return grant{}, &Denial{Code: codes.PermissionDenied, Reason: ReasonNoPodWatch, Detail: noNodeAgents}
	}
	namespace, name, terms, err := cluster.PodRegistration(c.Caller, r.pod, id.Path())
	if err != nil {
		return grant{}, asDenial(err)
	}
	account, err := trust.WorkloadID(id.Domain(), namespace, name)
	if err != nil {
		return grant{}, notAllowed("%v", err)
	}
	ofAccount, d := gr.podIdentity(ctx, call, c, account, r.pod)
	if d == nil {
		d = gr.validity.notRevoked(account, nil)
	}
	if d != nil {
		return grant{}, d
	}
	g, d := planned(call, id, ofAccount.att)
	g.terms = terms
	g.account = account
	return g, d
}

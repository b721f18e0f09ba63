package scope

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/trust/idpath"
)

// ShowsSVID reports whether the caller may see a certificate of this CA. It clears x.Node and x.Pod if they name a
// machine or a pod outside the caller's scope.
func ShowsSVID(ctx context.Context, x *adminv1.IdentityInUse) bool {
	s, scoped := rows.LimitOf(ctx).(*scope)
	if !scoped {
		return true
	}
	if x.Cluster == "" && !s.HasMachine(x.Node) {
		x.Node = ""
	}
	if namespace, _, _ := strings.Cut(x.Pod, "/"); !s.mayStandFor(idpath.Owner{Namespace: namespace}) {
		x.Pod = ""
	}
	return s.hasPath(document.IdentityPath(x.SpiffeId))
}

// listIdentities refuses the search for an ID outside the scope, which would look as if it were unused.
func (c call) listIdentities(ctx context.Context, request any) (any, error) {
	id := request.(*adminv1.ListIdentitiesRequest).GetQuery().GetSearch()
	if strings.HasPrefix(id, "spiffe://") && !c.HasID(id) {
		return nil, Outside(false, "the SPIFFE ID", id, c.paths).Status()
	}
	return c.handle(ctx, request)
}

// listReplicas removes all from the response but what `chancery why` needs to name the replicas that it could not ask.
func (c call) listReplicas(ctx context.Context, request any) (any, error) {
	response, err := c.handle(ctx, request)
	if err != nil {
		return nil, err
	}
	out := new(chanceryv1.ListReplicasResponse)
	for _, r := range response.(*chanceryv1.ListReplicasResponse).GetReplicas() {
		out.Replicas = append(out.Replicas, &chanceryv1.Replica{Name: r.Name, Own: r.Own, DeclaredDead: r.DeclaredDead})
	}
	return out, nil
}

// inspectWorkload answers for a machine that only the scope uses, and for a pod of its namespaces or service accounts.
func (c call) inspectWorkload(ctx context.Context, request any) (any, error) {
	q := request.(*adminv1.InspectWorkloadRequest)
	isPod := q.GetMachine() == ""
	pod := q.GetNamespace() + "/" + q.GetPod()
	refused := Outside(c.mayStandFor(idpath.Owner{Namespace: q.GetNamespace()}), "the pod", pod, c.paths)
	if !isPod {
		refused = c.targets(c.Rows).checkMachine(q.GetMachine())
	}
	if q.GetMembers() { // a node also has the pods of others
		refused = Outside(isPod && c.HasNamespace(q.GetNamespace()), "the workload", pod+q.GetMachine(), c.paths)
	}
	if refused != nil {
		return nil, refused.Status()
	}
	response, err := c.handle(ctx, q)
	if err != nil {
		return nil, err
	}
	r := response.(*adminv1.InspectWorkloadResponse)
	// The scope has only some accounts of this namespace, and only the response tells which one the pod uses.
	if isPod && !c.HasNamespace(q.GetNamespace()) && !c.HasID(r.SpiffeId) {
		return nil, Outside(false, "the pod", pod, c.paths).Status()
	}
	if r.NotReady != "" {
		r.NotReady = "it has a problem" + AskViewer
	}
	// A node agent also serves other pods, and a machine may have had other identities.
	ofOthers := func(x *adminv1.RecentRefusal) bool {
		if isPod {
			return x.Pod != pod
		}
		return slices.ContainsFunc([]string{x.Caller, x.Requested}, func(id string) bool {
			return strings.HasPrefix(id, "spiffe:") && !c.HasID(id)
		})
	}
	r.Refusals = slices.DeleteFunc(r.Refusals, ofOthers)
	r.Issued = slices.DeleteFunc(r.Issued, func(x *adminv1.InspectedCertificate) bool {
		return !isPod && !c.HasID(x.SpiffeId)
	})
	for _, a := range r.Agents {
		if a.Report != nil && a.Kind == "node" {
			a.Report.Refusals = slices.DeleteFunc(a.Report.Refusals, ofOthers)
		}
	}
	return r, nil
}

// inspectCertificate answers for a Certificate in one of the scope's namespaces. A request without a namespace would
// search all of them.
func (c call) inspectCertificate(ctx context.Context, request any) (any, error) {
	q := request.(*adminv1.InspectCertificateRequest)
	if q.GetNamespace() == "" {
		return nil, status.Error(codes.InvalidArgument, "give the Certificate's namespace with -n")
	}
	name := q.GetNamespace() + "/" + q.GetName()
	if refused := Outside(c.HasNamespace(q.GetNamespace()), "the Certificate", name, c.paths); refused != nil {
		return nil, refused.Status()
	}
	response, err := c.handle(ctx, q)
	if err != nil {
		return nil, err
	}
	r := response.(*adminv1.InspectedSecret)
	if r.WatchError != "" {
		r.WatchError = "it has a problem" + AskViewer
	}
	return r, nil
}

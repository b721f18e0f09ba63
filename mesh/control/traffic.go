package control

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/mesh/callpath"
	"github.com/chancery-project/chancery/mesh/registry"
)

// traffic is the admin service chancery.v1.Traffic, which collects the facts about one call for `chancery why`.
type traffic struct {
	adminv1.UnimplementedTrafficServer
	actorOf      access.ActorFunc
	trustDomains func() []string
	publishers   *Publishers
	failures     *failureSources
	describers   map[*publisher]*callDescriber
}

// DescribeCall returns what the server knows about the path from a pod to a service.
func (t *traffic) DescribeCall(
	ctx context.Context, q *adminv1.DescribeCallRequest,
) (*adminv1.DescribeCallResponse, error) {
	if _, err := t.actorOf(ctx); err != nil {
		return nil, err
	}
	parties := partiesOf(t.publishers.meshWide)
	client, err := parties.findClient(q.GetCluster(), registry.Name{Namespace: q.GetPodNamespace(), Name: q.GetPod()})
	p := t.publishers.of(cmp.Or(client.Cluster, q.GetCluster()))
	// If the client was not found although some cluster has synced, that is the more useful error.
	published := func(p *publisher) bool { return p.table.published() }
	if !published(p) && (err == nil || !slices.ContainsFunc(t.publishers.perCluster, published)) {
		return nil, status.Errorf(codes.FailedPrecondition, "the mesh's sources are not synced yet: %q",
			t.failures.list(0))
	}
	if err != nil {
		return nil, err
	}

	f := &callpath.Facts{
		Client: client.Workload, TrustDomains: t.trustDomains(), SourceErrors: t.failures.list(0),
		Cilium: parties.hasCilium(client),
	}
	if err := t.describers[p].describe(ctx, f, client, q); err != nil {
		return nil, err
	}
	facts, err := json.Marshal(f)
	return &adminv1.DescribeCallResponse{Facts: facts}, err
}

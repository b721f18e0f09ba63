package inspection

import (
	"cmp"
	"context"
	"crypto/x509"
	"hash/maphash"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/admin/paging"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/server/adminapi/scope"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
)

const (
	// maxIdentityBytes keeps a response within the limit of admin clients. It fits about 150,000 identities.
	maxIdentityBytes = 32 << 20
	defaultLaggards  = 1000
	maxLaggards      = 100_000
)

// ListIdentities returns the SVIDs that connected agents report, and the last certificate of each client without an
// agent. With a query it returns one page, and otherwise as many as fit in a response.
func (s *Service) ListIdentities(
	ctx context.Context, q *adminv1.ListIdentitiesRequest,
) (*adminv1.ListIdentitiesResponse, error) {
	now := time.Now()
	revoked := s.config.Revocations.Revoked()
	resp := &adminv1.ListIdentitiesResponse{Replica: s.config.Replica, Time: timestamppb.New(now)}
	if query := q.GetQuery(); query != nil {
		selector, err := paging.NewSelector(query)
		if err != nil {
			return nil, status.Error(codes.InvalidArgument, err.Error())
		}
		resp.Omitted = s.eachIdentity(ctx, now, func(x *adminv1.IdentityInUse) {
			if query.GetSearch() != "" { // otherwise only the page needs it
				x.Revoked, _ = isRevoked(revoked, x.Serial)
			}
			selector.Add(x)
		})
		resp.Identities, resp.Counts = selector.Result()
	} else {
		size := 0
		unknown := s.eachIdentity(ctx, now, func(x *adminv1.IdentityInUse) {
			// 90 bytes estimate the fields of fixed size.
			if size += 90 + len(x.SpiffeId) + len(x.Pod) + len(x.Node) + len(x.Cluster); size > maxIdentityBytes {
				resp.Omitted++
			} else {
				resp.Identities = append(resp.Identities, proto.CloneOf(x))
			}
		})
		resp.Omitted += unknown
	}
	for _, x := range resp.Identities {
		x.Revoked, _ = isRevoked(revoked, x.Serial)
	}
	return resp, nil
}

// eachIdentity calls visit for each certificate in use, with a message that is valid only during the call. It returns
// the number of SVIDs that agents reported and the server had no room for.
func (s *Service) eachIdentity(
	ctx context.Context, now time.Time, visit func(*adminv1.IdentityInUse),
) (omitted uint64) {
	row := new(adminv1.IdentityInUse)
	seed := maphash.MakeSeed()
	listed := map[uint64]struct{}{}
	// An agent without a consumer table is also in the ledger as a client, so each serial is visited only once.
	once := func() {
		key := maphash.Bytes(seed, row.Serial)
		if _, repeated := listed[key]; !repeated && scope.ShowsSVID(ctx, row) {
			listed[key] = struct{}{}
			visit(row)
		}
	}
	for a := range s.config.Agents.Scan() {
		omitted += a.Omitted
		for _, x := range a.Served {
			if now.Before(x.GetNotAfter().AsTime()) {
				s.describeServed(row, &a, x)
				once()
			}
		}
	}
	for _, h := range s.config.Agents.Ledger().Inventory.Holdings(now) {
		s.describeClient(row, h)
		once()
	}
	return omitted
}

// describeServed overwrites out with an SVID that an agent reports serving.
func (s *Service) describeServed(out *adminv1.IdentityInUse, a *hub.Agent, x *chanceryv1.ServedSvid) {
	*out = adminv1.IdentityInUse{
		SpiffeId: x.GetSpiffeId(), Node: a.Origin.Node, Via: "agent", Serial: x.GetSerial(), Issuer: x.GetIssuer(),
		NotAfter: x.GetNotAfter(),
	}
	if a.Origin.Cluster == csr.MachineCluster {
		out.Via = kindMachine
		return
	}
	out.Cluster = a.Origin.Cluster
	if !a.NodeMode {
		out.Pod = a.Origin.PodName
		if out.Pod == "" {
			out.Pod, _ = s.podByHash(out.Cluster, []byte(a.Pod))
		}
	} else if pod, node := s.podByHash(out.Cluster, x.GetPodHash()); node == out.Node {
		out.Pod = pod // the hash is self-reported, so it counts only for a pod of the agent's node
	}
}

// describeClient overwrites out with the last certificate of a client without an agent.
func (s *Service) describeClient(out *adminv1.IdentityInUse, h evidence.Holding) {
	c := h.Client
	pod, _ := s.podByHash(c.Cluster, c.Pod)
	*out = adminv1.IdentityInUse{
		SpiffeId: c.Identity, Pod: cmp.Or(pod, c.CallerPod), Node: nodeOf(c), Via: apiOf(c),
		Serial: unhex(h.Leaf.Serial), Issuer: unhex(h.Leaf.Issuer), NotAfter: timestamppb.New(h.Leaf.NotAfter),
	}
	if c.Cluster != csr.MachineCluster {
		out.Cluster = c.Cluster
	}
}

// DescribeLogged describes a certificate from the issuance log. It returns nil unless that is a workload's SVID which
// the caller may see.
func (s *Service) DescribeLogged(ctx context.Context, c *x509.Certificate) *adminv1.IdentityInUse {
	id, err := trust.LeafID(c)
	if err != nil || id.Reserved() {
		return nil
	}
	x := &adminv1.IdentityInUse{
		SpiffeId: id.String(), Serial: c.SerialNumber.Bytes(), NotAfter: timestamppb.New(c.NotAfter),
	}
	x.Revoked, _ = isRevoked(s.config.Revocations.Revoked(), x.Serial)
	if a, _ := ca.AttestationOf(c); a != nil {
		x.Node = a.Node
		if s.clusters[a.Cluster] != nil {
			x.Cluster = a.Cluster
			x.Pod, _ = s.podByHash(a.Cluster, a.PodHash)
			running, known := s.clusters[a.Cluster].Running(a.PodHash, "", "")
			x.Finished = x.Pod == "" && known && !running
		}
	}
	if !scope.ShowsSVID(ctx, x) {
		return nil
	}
	return x
}

// podByHash returns NAMESPACE/NAME and the node of a watched pod, or empty strings.
func (s *Service) podByHash(cluster string, hash []byte) (pod, node string) {
	if c := s.clusters[cluster]; c != nil {
		if p, ok := c.PodByHash(hash); ok {
			return p.Namespace + "/" + p.Name, p.Node
		}
	}
	return "", ""
}

// nodeOf returns a client's node, from its Location "CLUSTER/NODE".
func nodeOf(c *evidence.Client) string { return strings.TrimPrefix(c.Location, c.Cluster+"/") }

// apiOf returns the API that a client called. Only the Kubernetes signers name none.
func apiOf(c *evidence.Client) string { return cmp.Or(c.API, "kubernetes") }

// ListLagging returns the consumers that a rotation waits for. The request can select another list instead: the writers
// of files whose use is unconfirmed, the consumers that were only delivered the roots, or those of the gate verifiers.
// With Foresee, it adds those that a later phase may wait for.
func (s *Service) ListLagging(
	_ context.Context, q *adminv1.ListLaggingRequest,
) (*adminv1.ListLaggingResponse, error) {
	limit := min(cmp.Or(q.GetLimit(), defaultLaggards), maxLaggards)
	var all []evidence.Laggard
	var omitted int
	var assurance *adminv1.ListLaggingResponse_Assurance
	switch ledger := s.config.Agents.Ledger(); {
	case q.GetFiles():
		all, omitted = ledger.Programs.UnconfirmedFiles(time.Now(), int(limit))
	case q.GetAssurance():
		var proven, acknowledged int
		proven, acknowledged, all, omitted = ledger.Programs.Assurance(time.Now(), int(limit))
		use := ledger.Programs.RootUse(s.config.Authority.Document().Live(), time.Now())
		assurance = &adminv1.ListLaggingResponse_Assurance{
			Proven: uint64(proven), Acknowledged: uint64(acknowledged),
			RootUse: &adminv1.ListLaggingResponse_RootUse{
				Unverified: uint64(use.Unverified.Count), Stale: uint64(use.Stale.Count), UnknownReplicas: use.Unknown,
			},
		}
	case q.GetVerifiers():
		all, omitted = ledger.Programs.Unfit(phases.Added(s.config.Authority.Document().Of(s.config.Domain)),
			time.Now(), int(limit))
	default:
		all, omitted = ledger.Lagging.Laggards(time.Now(), int(limit))
	}
	resp := &adminv1.ListLaggingResponse{Replica: s.config.Replica, Omitted: uint64(omitted), Assurance: assurance}
	if len(all) == 0 && assurance == nil && !q.GetForesee() {
		return resp, nil
	}
	for _, l := range s.config.Authority.Document().Live() {
		resp.LiveReplicas = append(resp.LiveReplicas, l.Replica)
	}
	pods := sync.OnceValue(s.pods)
	describe := func(l evidence.Laggard) *adminv1.Laggard {
		if l.Pod == "" && l.PodKey != 0 {
			if p := pods()[l.PodKey]; p != nil {
				l.Pod = p.Namespace + "/" + p.Name
			}
		}
		course := l.Course()
		return &adminv1.Laggard{
			Consumer: l.Consumer, Pod: l.Pod, Name: l.Name, Why: text.Shorten(l.Why, maxDetail),
			Until: timestamppb.New(l.Until), Connected: l.Connected, Node: l.Node, Machine: l.Machine,
			Process: l.Process, Ends: course.Ends, Renewals: collect.Map(course.Renewals, timestamppb.New),
			Interval: durationpb.New(course.Interval), Workload: course.Workload, Skip: string(course.Skip),
			Remedy: course.Remedy, Absent: course.Absent,
		}
	}
	resp.Laggards = collect.Map(all, describe)
	if q.GetForesee() {
		later, complete := s.config.Agents.Ledger().Lagging.Foresee(time.Now(), maxLaggards, q.GetNewRoot())
		resp.Later = collect.Map(later, describe)
		resp.Foreseen = complete
		resp.OneDomain = collect.Map(s.config.Agents.Ledger().Programs.OneDomain(defaultLaggards), describe)
	}
	slices.SortFunc(resp.Laggards, func(a, b *adminv1.Laggard) int {
		return cmp.Or(cmp.Compare(a.Pod, b.Pod), cmp.Compare(a.Consumer, b.Consumer))
	})
	return resp, nil
}

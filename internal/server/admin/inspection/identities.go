package inspection

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/agents"
	"github.com/chancery-project/chancery/csr/evidence"
	"github.com/chancery-project/chancery/internal/api/inspectionv1"
	"github.com/chancery-project/chancery/internal/text"
)

const (
	// maxIdentityBytes keeps a response within the limit of admin clients. It fits about 150,000 identities.
	maxIdentityBytes = 32 << 20
	defaultLaggards  = 1000
	maxLaggards      = 100_000
)

// ListIdentities returns the SVIDs that connected agents report, and the last certificate of each direct client.
func (s *Service) ListIdentities(
	context.Context, *inspectionv1.ListIdentitiesRequest,
) (*inspectionv1.ListIdentitiesResponse, error) {
	now, pods, revoked := time.Now(), s.pods(), s.config.Revocations()
	resp := &inspectionv1.ListIdentitiesResponse{Replica: s.config.Replica, Time: timestamppb.New(now)}
	connected := s.config.Agents.Agents()
	resp.Identities = make([]*inspectionv1.IdentityInUse, 0, len(connected))
	size, listed := 0, make(map[string]bool, len(connected))
	add := func(x *inspectionv1.IdentityInUse) {
		if listed[string(x.Serial)] { // an agent without a consumer table is also in the ledger
			return
		}
		if size += 90 + len(x.SpiffeId) + len(x.Pod) + len(x.Node) + len(x.Cluster); size > maxIdentityBytes {
			resp.Omitted++
			return
		}
		listed[string(x.Serial)] = true
		x.Revoked, _ = isRevoked(revoked, x.Serial)
		resp.Identities = append(resp.Identities, x)
	}
	for _, a := range connected {
		resp.Omitted += a.Omitted
		for _, x := range a.Served {
			if now.Before(x.GetNotAfter().AsTime()) {
				add(servedIdentity(&a, x, pods))
			}
		}
	}
	for _, h := range s.config.Agents.Ledger().Holdings(now) {
		add(clientIdentity(h, pods))
	}
	return resp, nil
}

func servedIdentity(
	a *agents.Agent, x *chanceryv1.ServedSvid, pods map[uint64]watchedPod,
) *inspectionv1.IdentityInUse {
	out := &inspectionv1.IdentityInUse{
		SpiffeId: x.GetSpiffeId(), Node: a.Origin.Node, Via: "agent", Serial: x.GetSerial(), Issuer: x.GetIssuer(),
		NotAfter: x.GetNotAfter(),
	}
	if a.Origin.Cluster == csr.MachineCluster {
		out.Via = kindMachine
		return out
	}
	out.Cluster = a.Origin.Cluster
	if !a.NodeMode {
		if out.Pod = a.Origin.PodName; out.Pod == "" {
			if p, ok := pods[evidence.PodKey([]byte(a.Pod))]; ok {
				out.Pod = p.name()
			}
		}
	} else if p, ok := pods[evidence.PodKey(x.GetPodHash())]; ok && p.cluster == out.Cluster && p.Node == out.Node {
		out.Pod = p.name() // the hash is self-reported, so it counts only for a pod of the agent's node
	}
	return out
}

func clientIdentity(h evidence.Holding, pods map[uint64]watchedPod) *inspectionv1.IdentityInUse {
	c := h.Client
	out := &inspectionv1.IdentityInUse{
		SpiffeId: c.Identity, Pod: c.CallerPod, Node: nodeOf(c), Via: apiOf(c), Serial: unhex(h.Leaf.Serial),
		Issuer: unhex(h.Leaf.Issuer), NotAfter: timestamppb.New(h.Leaf.NotAfter),
	}
	if c.Cluster != csr.MachineCluster {
		out.Cluster = c.Cluster
	}
	if p, ok := pods[evidence.PodKey(c.Pod)]; ok {
		out.Pod = p.name()
	}
	return out
}

func nodeOf(c *evidence.Client) string { return strings.TrimPrefix(c.Place, c.Cluster+"/") }

// apiOf returns the API that a client called. Only the Kubernetes signers name none.
func apiOf(c *evidence.Client) string { return cmp.Or(c.API, "kubernetes") }

// ListLagging returns the consumers that a rotation waits for.
func (s *Service) ListLagging(
	_ context.Context, q *inspectionv1.ListLaggingRequest,
) (*inspectionv1.ListLaggingResponse, error) {
	limit := min(cmp.Or(q.GetLimit(), defaultLaggards), maxLaggards)
	all, omitted := s.config.Agents.Ledger().Laggards(time.Now(), int(limit))
	resp := &inspectionv1.ListLaggingResponse{Replica: s.config.Replica, Omitted: uint64(omitted)}
	if len(all) == 0 {
		return resp, nil
	}
	for _, l := range s.config.Document().Live() {
		resp.LiveReplicas = append(resp.LiveReplicas, l.Replica)
	}
	pods := s.pods()
	for _, l := range all {
		if p, ok := pods[l.PodKey]; ok && l.Pod == "" {
			l.Pod = p.name()
		}
		resp.Laggards = append(resp.Laggards, &inspectionv1.Laggard{
			Consumer: l.Consumer, Pod: l.Pod, Name: l.Name, Why: text.Shorten(l.Why, maxDetail),
			Until: timestamppb.New(l.Until), Connected: l.Connected, Node: l.Node, Machine: l.Machine,
			Process: l.Process,
		})
	}
	slices.SortFunc(resp.Laggards, func(a, b *inspectionv1.Laggard) int {
		return cmp.Or(cmp.Compare(a.Pod, b.Pod), cmp.Compare(a.Consumer, b.Consumer))
	})
	return resp, nil
}

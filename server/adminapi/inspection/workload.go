package inspection

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/machine/join"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
)

const (
	maxWorkloadRefusals = 20
	maxWorkloadIssued   = 200
)

// validPodName matches the name of a pod or a namespace, such as "web-7d4b9.a".
var validPodName = text.NewPattern(`^[a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?$`)

// subject is the pod or machine of a request. Apart from cluster, any field may be unknown.
type subject struct {
	cluster, node   string // a machine is a node of csr.MachineCluster
	namespace, name string
	uid, hash       string
	id              trust.ID
	addresses       []string // of the pod, and of its node's agents
	nodeAgents      []string // the service accounts that may serve it
	nodeAgentPods   []string // on its node
}

func (w *subject) isMachine() bool { return w.cluster == csr.MachineCluster }
func (w *subject) pod() string     { return w.namespace + "/" + w.name }

// is reports whether a caller's pod, given by its hash and as NAMESPACE/NAME, is the subject. The name decides only if
// the subject's hash is unknown, as where pods are not watched.
func (w *subject) is(hash, name string) bool {
	if w.hash != "" {
		return hash == w.hash
	}
	return name == w.pod()
}

// has reports whether an identity is the subject's, in any of the CA's trust domains.
func (w *subject) has(id string) bool {
	return !w.id.IsZero() && document.IdentityPath(id) == w.id.Path()
}

// InspectWorkload returns the facts about a pod or a machine.
func (s *Service) InspectWorkload(
	ctx context.Context, q *adminv1.InspectWorkloadRequest,
) (*adminv1.InspectWorkloadResponse, error) {
	resp := &adminv1.InspectWorkloadResponse{Replica: s.config.Replica}
	if q.GetMembers() {
		resp.Members = s.members(q)
		return resp, nil
	}
	find := s.findPod
	if q.GetMachine() != "" {
		find = s.findMachine
	}
	w, err := find(ctx, q, resp)
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	if err := s.config.Ready(); err != nil {
		resp.NotReady = err.Error()
	}
	if b, err := s.config.Authority.Document().Bundle(s.config.Domain); err == nil {
		resp.BundleGeneration = b.Generation()
	}
	found := s.agentsOf(w)
	clients := s.clientsOf(w)
	if w.hash == "" && !w.isMachine() {
		w.learnFrom(found, clients)
	}
	resp.Agents = s.inspectAgents(ctx, w, found)
	resp.Issued = s.issuedTo(ctx, w, clients)
	s.describeIdentity(w, resp)
	s.describePrograms(w, resp)
	resp.Refusals = append(s.config.Agents.Refusals.Matching(w.isServedBy), s.config.Refusals.list(w.concerns)...)
	resp.Refusals = resp.Refusals[:min(len(resp.Refusals), maxWorkloadRefusals)]
	if s.config.Notices != nil {
		if notices := s.config.Notices(w.cluster, w.namespace, w.name); len(notices) > 0 {
			resp.Enforcement, _ = json.Marshal(notices) // strings always encode
		}
	}
	resp.Time = timestamppb.Now()
	return resp, nil
}

// findPod validates the request, looks up the pod and sets resp.Pod. A pod that does not exist is not an error.
func (s *Service) findPod(
	ctx context.Context, q *adminv1.InspectWorkloadRequest, resp *adminv1.InspectWorkloadResponse,
) (*subject, error) {
	w := &subject{cluster: q.GetCluster(), namespace: q.GetNamespace(), name: q.GetPod()}
	names := slices.Sorted(maps.Keys(s.clusters))
	if w.cluster == "" && len(names) == 1 {
		w.cluster = names[0]
	}
	switch {
	case !validPodName.MatchString(w.namespace) || !validPodName.MatchString(w.name):
		return nil, fmt.Errorf("invalid pod name %.320q: use lower-case letters, digits, dashes and dots", w.pod())
	case len(names) == 0:
		return nil, fmt.Errorf("cannot look up pod %s: the server has no clusters", w.pod())
	case w.cluster == "":
		return nil, fmt.Errorf("the server has several clusters; select one of %s", strings.Join(names, ", "))
	case s.clusters[w.cluster] == nil:
		return nil, fmt.Errorf("unknown cluster %.80q; the server has %s", w.cluster, strings.Join(names, ", "))
	}
	p := s.clusters[w.cluster].InspectPod(ctx, w.namespace, w.name)
	resp.Pod = &adminv1.InspectedPod{
		Cluster: w.cluster, Watched: p.Watched, WatchError: p.WatchError, LookupError: p.LookupError, Found: p.Found,
		InWatch: p.InWatch, Uid: p.UID, Node: p.Node, ServiceAccount: p.ServiceAccount, Phase: p.Phase, Live: p.Live,
		AccountDeleted: p.AccountDeleted, AccountError: p.AccountError, NodeAgents: p.NodeAgents,
		NodeAgentPods: p.NodeAgentPods, VolumeMistakes: p.VolumeMistakes,
	}
	if !p.Found {
		return w, nil
	}
	resp.Pod.Ids = s.config.PodIDs.Inspect(w.cluster, w.namespace, w.name)
	for _, id := range resp.Pod.Ids {
		id.Revoked = s.config.Revocations.Revoked().Identity(id.SpiffeId)
	}
	w.uid = p.UID
	w.hash = string(csr.PodHash(w.cluster, p.UID))
	resp.Pod.DeniedNames = s.deniedNames(w)
	w.node = p.Node
	w.addresses = p.Addresses
	w.nodeAgents = p.NodeAgents
	w.nodeAgentPods = p.NodeAgentPods
	var err error
	w.id, err = trust.WorkloadID(s.present(), w.namespace, p.ServiceAccount)
	if err != nil {
		resp.IdentityError = fmt.Sprintf("service account %q does not form a SPIFFE ID: %v", p.ServiceAccount, err)
	}
	return w, nil
}

// deniedNames returns the first DNS names that a pod does not get.
func (s *Service) deniedNames(w *subject) (all []*adminv1.DeniedName) {
	if s.DeniedNames == nil {
		return nil
	}
	const limit = 10
	denied := s.DeniedNames(w.cluster, []byte(w.hash))
	for _, d := range denied[:min(len(denied), limit)] {
		remedy := "change dnsNames.allow in the server's config, or the Services that select the pod"
		if d.Reason == csr.ReasonNameReserved {
			remedy = "give a webhook or an API service its name with a cert-manager Certificate " +
				"(docs/identities/secrets.md); otherwise rename the Service, or change dnsNames.deny"
		}
		all = append(all, &adminv1.DeniedName{
			Detail: d.Detail, Remedy: remedy + "; if the pod needs no names, remove its label chancery.dev/dns-names",
		})
	}
	return all
}

// findMachine validates the request, looks up the machine and sets resp.Machine.
func (s *Service) findMachine(
	_ context.Context, q *adminv1.InspectWorkloadRequest, resp *adminv1.InspectWorkloadResponse,
) (*subject, error) {
	if q.GetCluster()+q.GetNamespace()+q.GetPod() != "" {
		return nil, fmt.Errorf("machine %.80q has no cluster, namespace or pod", q.GetMachine())
	}
	if !join.ValidName(q.GetMachine()) {
		return nil, fmt.Errorf("invalid machine name %.80q", q.GetMachine())
	}
	w := &subject{cluster: csr.MachineCluster, node: q.GetMachine()}
	m := rows.Machines.Get(s.config.Rows, w.node)
	resp.Machine = &adminv1.InspectedMachine{Enrolled: m != nil && !m.Expired(time.Now())}
	if m != nil {
		var err error
		w.id, err = trust.ParseID(s.present().URI() + m.Path)
		if err != nil {
			resp.IdentityError = err.Error()
		}
	}
	return w, nil
}

// present returns the CA's current trust domain.
func (s *Service) present() trust.Domain { return s.config.Authority.CurrentDomain() }

// learnFrom takes the identity of a pod that the server cannot look up from the credentials that it presented.
func (w *subject) learnFrom(found []hub.Agent, clients []evidence.Holding) {
	if len(found) > 0 {
		w.id, _ = trust.ParseID(found[0].ID)
		w.hash = found[0].Pod
	} else if len(clients) > 0 {
		w.id, _ = trust.ParseID(clients[0].Client.Caller)
	}
}

// describeIdentity applies the checks of issuance that depend only on the identity.
func (s *Service) describeIdentity(w *subject, resp *adminv1.InspectWorkloadResponse) {
	if state := s.config.Authority.Document().Domains[s.config.Domain.String()]; state.Rotation != nil {
		if m := state.Rotation.Migration; m != nil {
			resp.Migration = m.From + " to " + m.To
		}
	}
	if w.id.IsZero() {
		return
	}
	id := w.id
	// Without issuers the replica is not ready, and says so.
	if pair, err := s.config.Authority.Signing.Issuers(); err == nil {
		if _, id, err = pair.For(id); err != nil {
			resp.IdentityError = err.Error()
		}
	}
	if !w.isMachine() && !s.config.Profile.AllowsPath(id) {
		resp.IdentityError = fmt.Sprintf("profile %s does not allow the path %s", s.config.Profile.Name(), id.Path())
	}
	resp.SpiffeId = id.String()
	resp.Revoked = s.config.Revocations.Revoked().Identity(id.String())
}

// clientsOf returns the pod's direct clients, and the ztunnel of its node if that serves the pod and holds its
// identity. It may hold the identity for another pod.
func (s *Service) clientsOf(w *subject) []evidence.Holding {
	return slices.DeleteFunc(s.config.Agents.Ledger().Inventory.Holdings(time.Now()), func(h evidence.Holding) bool {
		c := h.Client
		switch {
		case c.Cluster != w.cluster:
			return true
		case w.isMachine():
			return nodeOf(c) != w.node
		case isZtunnel(c):
			return !w.has(c.Identity) || nodeOf(c) != w.node || !w.isNodeAgent(c.Caller)
		}
		return !w.is(string(c.Pod), c.CallerPod)
	})
}

// isZtunnel reports whether a client has asked the Istio API for another identity than its own, as ztunnel does.
func isZtunnel(c *evidence.Client) bool {
	return c.API == hub.Istio && document.IdentityPath(c.Identity) != document.IdentityPath(c.Caller)
}

// issuedTo returns the subject's unexpired certificates: those of its agents, those of its clients, and those from
// before this server started.
func (s *Service) issuedTo(
	ctx context.Context, w *subject, clients []evidence.Holding,
) (all []*adminv1.InspectedCertificate) {
	add := func(via, id string, leaf *evidence.Leaf, issued time.Time) {
		if len(all) < maxWorkloadIssued && time.Now().Before(leaf.NotAfter) {
			all = append(all, s.withRevocation(&adminv1.InspectedCertificate{
				SpiffeId: id, Serial: unhex(leaf.Serial), Issuer: unhex(leaf.Issuer), Via: via,
				NotAfter: timestamppb.New(leaf.NotAfter), Issued: timestamppb.New(issued),
			}))
		}
	}
	keys := []workloadKey{{kindSidecar, w.hash}, {kindNode, w.hash}}
	if w.isMachine() {
		keys = []workloadKey{{kindMachine, w.node}}
	}
	for _, h := range keys {
		for _, c := range s.issued.of(h) {
			add(h.kind, c.id.String(), &c.leaf, c.issued)
		}
	}
	for _, h := range clients {
		via := apiOf(h.Client)
		if isZtunnel(h.Client) {
			via = "ztunnel"
		}
		add(via, h.Client.Identity, h.Leaf, h.Issued)
	}
	for _, c := range slices.Backward(s.issuedEarlier(ctx)[keys[0].name]) {
		add(viaLog, c.id.String(), &c.leaf, c.issued)
	}
	return all
}

// withRevocation sets whether c is revoked, and returns c.
func (s *Service) withRevocation(c *adminv1.InspectedCertificate) *adminv1.InspectedCertificate {
	revoked, sure := isRevoked(s.config.Revocations.Revoked(), c.GetSerial())
	c.Revoked = revoked
	c.RevocationUnknown = !revoked && !sure
	return c
}

// concerns reports whether a refusal is of the subject, or of a request that may have been made for it: by its node's
// agent, or by an unauthenticated caller at one of its addresses.
func (w *subject) concerns(r *refusal) bool {
	switch {
	case r.id == "":
		return slices.Contains(w.addresses, r.host)
	case r.cluster != w.cluster:
		return false
	case w.isMachine():
		return r.node == w.node
	case r.pod == w.pod():
		return true
	}
	// A refusal of the node's agent counts unless it names another workload's pod or identity.
	forOtherPod := r.pod != "" && !slices.Contains(w.nodeAgentPods, r.pod)
	return r.node == w.node && w.isNodeAgent(r.id) && !forOtherPod && (r.requested == "" || w.has(r.requested))
}

// isNodeAgent reports whether an identity is one of the service accounts that may serve the subject's node.
func (w *subject) isNodeAgent(id string) bool {
	parsed, err := trust.ParseID(id)
	if err != nil {
		return false
	}
	namespace, account, _ := parsed.Workload()
	return slices.Contains(w.nodeAgents, namespace+"/"+account)
}

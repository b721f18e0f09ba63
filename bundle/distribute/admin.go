package distribute

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/rpc"
	"github.com/chancery-project/chancery/sync/hub"
)

// MaxWait limits how long a response waits for other replicas and agents.
const MaxWait = 30 * time.Second

// Admin handles the admin RPCs about revocation and about what agents serve. It is safe for concurrent use.
type Admin struct {
	chanceryv1.UnimplementedAdminServer

	config    *Config
	manager   *revocation.Manager
	sender    *sender
	hub       *hub.Hub
	held      heldCRLs
	replicas  replicaProgress
	clusters  clusterProgress
	agentless agentlessClients
}

// Revoke stores a revocation, and waits until replicas, clusters and agents have applied it. The response lists what it
// has not reached. A dry run only reports the certificates that match.
func (a *Admin) Revoke(ctx context.Context, q *chanceryv1.RevokeRequest) (*chanceryv1.RevokeResponse, error) {
	actor, err := a.config.ActorOf(ctx)
	if err != nil {
		return nil, err
	}
	r := document.Revocation{Time: time.Now(), Actor: actor}
	r.Predicate, err = predicateOf(q.GetPredicate(), a.config.Clusters)
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	if r.SPIFFEID != "" { // no other revocation can be lifted
		r.Actor = markScoped(ctx, actor)
	}
	var known bool
	r.Reason, known = reasons[q.GetReason()]
	if !known {
		return nil, status.Errorf(codes.InvalidArgument, "unknown reason %.60q; use one of %s",
			q.GetReason(), strings.Join(Reasons(), ", "))
	}
	if r.Serial != "" && r.Serial == a.config.Own.Serial() {
		return nil, status.Errorf(codes.FailedPrecondition,
			"serial %s is the server's own certificate, which agents need to connect: restart the server to "+
				"replace it, then revoke it", r.Serial)
	}
	running := ctx
	restarts := a.agentless.restartWarnings(r.Predicate)
	if !q.GetDryRun() { // finish the revocation even if the caller disconnects
		running = context.WithoutCancel(ctx)
	}
	result, err := a.manager.Revoke(running, r, q.GetDryRun())
	if err != nil {
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	}
	if q.GetDryRun() { // recorded only now that the predicate is known to be valid
		err := access.Audited(ctx, a.config.ActorOf, a.config.Log, "revoke --dry-run "+r.Predicate.String())
		if err != nil {
			return nil, err
		}
	}
	resp := &chanceryv1.RevokeResponse{Count: result.Count, Revocation: result.Revocation}
	resp.Warnings = siblingWarnings(a.sender.selection(), a.manager.State())
	resp.Warnings = append(resp.Warnings, sizeWarnings(a.config, a.manager.State(), result.Count, q.GetDryRun())...)
	resp.Warnings = append(resp.Warnings, restarts...)
	if r.Cluster != csr.MachineCluster && slices.Contains(a.config.Nodes, r.Node) {
		resp.ServerNode = r.Node
		resp.Warnings = append(resp.Warnings, ServerNodeWarning(r.Node))
	}
	for _, c := range result.Certificates {
		resp.Certificates = append(resp.Certificates, &chanceryv1.RevokedCertificate{
			Serial: c.Serial, SpiffeId: c.SPIFFEID, Node: qualifiedNode(c.Cluster, c.Node),
			NotAfter: timestamppb.New(c.NotAfter),
		})
	}
	if !q.GetDryRun() {
		a.await(ctx, min(q.GetWait().AsDuration(), MaxWait), result.Delayed, resp)
		resp.Published = a.published()
	}
	a.held.report(&r, q.GetDryRun(), resp)
	all, have := a.countAgents()
	resp.Agents = uint32(all)
	resp.Acknowledged = uint32(have)
	resp.MissingLogs = slices.Concat(a.manager.State().MissingLogs, result.Unseen)
	resp.NotEnforcing = a.notEnforcing()
	if matches := result.Count > 0 || r.Serial != ""; matches && q.GetDryRun() {
		resp.MissingLogs = append(resp.MissingLogs, a.manager.State().Off...)
	} else if matches {
		resp.MissingLogs = append(resp.MissingLogs, resp.Published.Gaps...)
	}
	if _, clusters := a.clusters.downstream(time.Now()); r.Node == "" {
		resp.Downstream = uint32(len(clusters))
		if !q.GetDryRun() {
			resp.MissingLogs = append(resp.MissingLogs, a.clusters.downstreamGaps()...)
		}
		if r.Serial == "" || len(result.Certificates) == 0 { // otherwise it is this CA's own certificate
			resp.MissingLogs = append(resp.MissingLogs, a.clusters.abandonedGaps()...)
		}
	}
	return resp, nil
}

// await waits for other replicas and for agents to apply a stored revocation, and reports what is outstanding.
func (a *Admin) await(ctx context.Context, wait time.Duration, delayed error, resp *chanceryv1.RevokeResponse) {
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	// The replicas come first, because the certificates that they find in their logs change the CRLs that clusters and
	// agents must acknowledge. The CRLs are refreshed even if the replicas had already confirmed, since that may have
	// been only a moment ago.
	if len(a.config.Authority.Document().Live()) > 1 {
		a.replicas.await(ctx)
		if len(a.replicas.lagging()) == 0 && delayed == nil {
			delayed = a.manager.Refresh(context.WithoutCancel(ctx))
		}
	}
	if delayed != nil {
		resp.Delayed = delayed.Error()
	} else if missing := a.sender.selection().Missing; len(missing) > 0 {
		resp.Delayed = strings.Join(missing, "; ")
	} else if wait > 0 {
		a.clusters.awaitDownstream(ctx)
		a.clusters.awaitParent(ctx)
		a.hub.Wait(ctx)
	}
	resp.Delayed = cmp.Or(resp.Delayed, a.clusters.parentGap())
	resp.Unconfirmed = a.replicas.unconfirmed()
	resp.Confirmed = len(resp.Unconfirmed) == 0
}

// countAgents returns the number of agents, and of those that have acknowledged the CRLs. The first includes the agents
// that are refused as unsupported, because they keep serving and never get a revocation.
func (a *Admin) countAgents() (all, acknowledged int) {
	all, acknowledged = a.hub.Counts()
	return all + len(a.hub.Refusals.Names()), acknowledged
}

// notEnforcing lists the proxies that do not enforce CRLs, and why.
func (a *Admin) notEnforcing() []string {
	s := a.manager.State()
	crls := a.sender.selection()
	return slices.Concat(s.Off, withheld(crls.Disabled, crls.Missing), s.Stale, crls.Stale, shortReaders(s, crls),
		a.hub.NotEnforcing(time.Now()))
}

// ListRevocations returns the revocations and how far they are delivered. It first waits until this replica has
// published the requested CRL number, and its agents have answered.
func (a *Admin) ListRevocations(
	ctx context.Context, q *chanceryv1.ListRevocationsRequest,
) (*chanceryv1.ListRevocationsResponse, error) {
	if err := access.Audited(ctx, a.config.ActorOf, a.config.Log, "revoke list"); err != nil {
		return nil, err
	}
	select {
	case <-a.manager.Refreshed():
	case <-ctx.Done():
		return nil, status.FromContextError(ctx.Err()).Err()
	case <-time.After(MaxWait): // a long log or an unresponsive key: report what is known
	}
	if len(a.manager.State().Revocations) > 0 || q.GetCrlNumber() > 0 {
		a.awaitPublished(ctx, q.GetCrlNumber(), q.GetWait().AsDuration())
	}
	s := a.manager.State()
	published := a.published()
	all, have := a.countAgents()
	resp := &chanceryv1.ListRevocationsResponse{
		Agents: uint32(all), Acknowledged: uint32(have), NotEnforcing: a.notEnforcing(), Published: published,
		MissingLogs: slices.Concat(s.MissingLogs, published.Gaps, a.clusters.downstreamGaps()),
		Unconfirmed: a.replicas.unconfirmed(),
	}
	if len(s.Revocations) > 0 {
		resp.MissingLogs = append(resp.MissingLogs, a.clusters.abandonedGaps()...)
	}
	if s.Err != nil {
		resp.Delayed = s.Err.Error()
	} else if crls := a.sender.selection(); crls.Revoking {
		resp.Delayed = strings.Join(crls.Missing, "; ")
	}
	resp.Delayed = cmp.Or(resp.Delayed, a.clusters.parentGap(), a.held.heldBack())
	for i, r := range s.Revocations {
		p := &chanceryv1.Predicate{
			Serial: r.Serial, SpiffeId: r.SPIFFEID, Node: qualifiedNode(r.Cluster, r.Node),
			IssuedBefore: rpc.OptionalTimestamp(r.IssuedBefore),
		}
		resp.Revocations = append(resp.Revocations, &chanceryv1.Revocation{
			Id: r.ID, Reason: reasonName(r.Reason), Time: timestamppb.New(r.Time), Actor: r.Author(),
			Count: s.Counts[i], Predicate: p, Restored: rpc.OptionalTimestamp(r.Restored),
		})
	}
	return resp, nil
}

// ListServed returns the SVIDs that the connected agents report, for an audit of the issuance log.
func (a *Admin) ListServed(
	ctx context.Context, _ *chanceryv1.ListServedRequest,
) (*chanceryv1.ListServedResponse, error) {
	if err := access.Audited(ctx, a.config.ActorOf, a.config.Log, "log audit --against agents"); err != nil {
		return nil, err
	}
	all, omitted := a.hub.Served()
	return &chanceryv1.ListServedResponse{Agents: all, Omitted: omitted}, nil
}

// ServerNodeWarning returns the warning about a revoked node on which a replica has run.
func ServerNodeWarning(node string) string {
	return "node " + node + " has run a server of this CA, so whoever controls it has the sealing key and the state. " +
		"A revocation is not enough; see docs/security/stolen-server.md"
}

// siblingWarnings says what a revocation may do to other CAs' workloads.
func siblingWarnings(s *siblings.Selection, state *revocation.State) (out []string) {
	if len(s.Disabled) > 0 || len(state.Off) > 0 {
		return nil
	}
	if s.Undeclared && len(s.CRLs) > 0 {
		out = append(out, undeclared)
	}
	for _, l := range s.Lost {
		if !l.Expired && len(s.Missing) == 0 {
			out = append(out, fmt.Sprintf("while a certificate is revoked, Envoy rejects all workloads of sibling %s, "+
				"which has no usable CRLs: %s", l.Name, l.Why))
		}
	}
	return out
}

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
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/rpc"
)

// MaxWait limits how long a response waits for other replicas and agents.
const MaxWait = 30 * time.Second

// Revoke stores a revocation, and waits until replicas, clusters and agents have applied it. The response lists what it
// has not reached. A dry run only reports the certificates that match.
func (d *Distributor) Revoke(ctx context.Context, q *chanceryv1.RevokeRequest) (*chanceryv1.RevokeResponse, error) {
	actor, err := d.config.ActorOf(ctx)
	if err != nil {
		return nil, err
	}
	r := document.Revocation{Time: time.Now(), Actor: actor}
	r.Predicate, err = d.predicate(q.GetPredicate())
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
	if r.Serial != "" && r.Serial == d.config.Own.Serial() {
		return nil, status.Errorf(codes.FailedPrecondition,
			"serial %s is the server's own certificate, which agents need to connect: restart the server to "+
				"replace it, then revoke it", r.Serial)
	}
	running := ctx
	restarts := d.restartWarnings(r.Predicate)
	if !q.GetDryRun() { // finish the revocation even if the caller disconnects
		running = context.WithoutCancel(ctx)
	}
	result, err := d.manager.Revoke(running, r, q.GetDryRun())
	if err != nil {
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	}
	if q.GetDryRun() { // recorded only now that the predicate is known to be valid
		err := access.Audited(ctx, d.config.ActorOf, d.config.Log, "revoke --dry-run "+r.Predicate.String())
		if err != nil {
			return nil, err
		}
	}
	resp := &chanceryv1.RevokeResponse{Count: result.Count, Revocation: result.Revocation, Warnings: d.warnings()}
	resp.Warnings = append(resp.Warnings, d.sizeWarnings(result.Count, q.GetDryRun())...)
	resp.Warnings = append(resp.Warnings, restarts...)
	if r.Cluster != csr.MachineCluster && slices.Contains(d.config.Nodes, r.Node) {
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
		d.await(ctx, min(q.GetWait().AsDuration(), MaxWait), result.Delayed, resp)
		resp.Published = d.published()
	}
	d.reportHeld(&r, q.GetDryRun(), resp)
	all, have := d.countAgents()
	resp.Agents = uint32(all)
	resp.Acknowledged = uint32(have)
	resp.MissingLogs = slices.Concat(d.manager.State().MissingLogs, result.Unseen)
	resp.NotEnforcing = d.notEnforcing()
	if matches := result.Count > 0 || r.Serial != ""; matches && q.GetDryRun() {
		resp.MissingLogs = append(resp.MissingLogs, d.manager.State().Off...)
	} else if matches {
		resp.MissingLogs = append(resp.MissingLogs, resp.Published.Gaps...)
	}
	if _, clusters := d.downstream(time.Now()); r.Node == "" {
		resp.Downstream = uint32(len(clusters))
		if !q.GetDryRun() {
			resp.MissingLogs = append(resp.MissingLogs, d.downstreamGaps()...)
		}
		if r.Serial == "" || len(result.Certificates) == 0 { // otherwise it is this CA's own certificate
			resp.MissingLogs = append(resp.MissingLogs, d.abandonedGaps()...)
		}
	}
	return resp, nil
}

// qualifiedNode returns CLUSTER/NODE, or "" if there is no node.
func qualifiedNode(cluster, node string) string {
	if node == "" {
		return ""
	}
	return cluster + "/" + node
}

// await waits for other replicas and for agents to apply a stored revocation, and reports what is outstanding.
func (d *Distributor) await(ctx context.Context, wait time.Duration, delayed error, resp *chanceryv1.RevokeResponse) {
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	// The replicas come first, because the certificates that they find in their logs change the CRLs that clusters and
	// agents must acknowledge. The CRLs are refreshed even if the replicas had already confirmed, since that may have
	// been only a moment ago.
	if len(d.config.Authority.Document().Live()) > 1 {
		d.awaitReplicas(ctx)
		if len(d.lagging()) == 0 && delayed == nil {
			delayed = d.manager.Refresh(context.WithoutCancel(ctx))
		}
	}
	if delayed != nil {
		resp.Delayed = delayed.Error()
	} else if missing := d.selection().Missing; len(missing) > 0 {
		resp.Delayed = strings.Join(missing, "; ")
	} else if wait > 0 {
		d.awaitDownstream(ctx)
		d.awaitParent(ctx)
		d.hub.Wait(ctx)
	}
	resp.Delayed = cmp.Or(resp.Delayed, d.parentGap())
	resp.Unconfirmed = d.unconfirmed()
	resp.Confirmed = len(resp.Unconfirmed) == 0
}

// countAgents returns the number of agents, and of those that have acknowledged the CRLs. The first includes the agents
// that are refused as unsupported, because they keep serving and never get a revocation.
func (d *Distributor) countAgents() (all, acknowledged int) {
	all, acknowledged = d.hub.Counts()
	return all + len(d.hub.Refusals.Names()), acknowledged
}

// notEnforcing lists the proxies that do not enforce CRLs, and why.
func (d *Distributor) notEnforcing() []string {
	s := d.manager.State()
	crls := d.selection()
	return slices.Concat(s.Off, withheld(crls.Disabled, crls.Missing), s.Stale, crls.Stale, d.shortReaders(),
		d.hub.NotEnforcing(time.Now()))
}

// Status reports on revocations and agents without blocking. It is nil until CRLs have first been computed.
func (d *Distributor) Status() *health.CRLs {
	if d.Ready() != nil {
		return nil
	}
	s := d.manager.State()
	all, have := d.hub.Counts()
	out := &health.CRLs{
		Off: s.Off, Stale: s.Stale, Revocations: uint64(len(s.Revocations)), Agents: uint32(all),
		Acknowledged: uint32(have), Error: health.ErrorText(s.Err), Failing: health.TimeOrNil(s.Failing),
		NextUpdate: health.TimeOrNil(s.NextUpdate), Due: health.TimeOrNil(s.Due),
		Published: health.TimeOrNil(d.hub.Published()),
	}
	for _, n := range s.Counts {
		out.Certificates += n
	}
	if len(s.Revocations) > 0 {
		out.Stale = slices.Concat(s.Stale, s.MissingLogs)
	}
	crls := d.selection()
	out.Off = slices.Concat(out.Off, withheld(crls.Missing))
	out.Stale = slices.Concat(out.Stale, crls.Stale)
	if crls.Revoking { // noCRL is harmless while nothing is revoked
		out.Off = append(out.Off, withheld(crls.Disabled)...)
	}
	return out
}

// predicate converts and validates a revocation predicate. A node is CLUSTER/NODE. Without CLUSTER, it is in the only
// configured cluster, or is a machine if there is no cluster.
func (d *Distributor) predicate(p *chanceryv1.Predicate) (out document.Predicate, err error) {
	out = document.Predicate{Serial: p.GetSerial(), SPIFFEID: p.GetSpiffeId()}
	if t := p.GetIssuedBefore(); t != nil {
		if err := t.CheckValid(); err != nil {
			return out, fmt.Errorf("issued_before: %w", err)
		}
		out.IssuedBefore = new(t.AsTime())
	}
	node := p.GetNode()
	if node == "" {
		return out, nil
	}
	cluster, name, ok := strings.Cut(node, "/")
	switch {
	case !ok && len(d.config.Clusters) == 1:
		cluster = d.config.Clusters[0]
		name = node
	case !ok && len(d.config.Clusters) == 0:
		cluster = csr.MachineCluster
		name = node
	case !ok:
		return out, fmt.Errorf("node %.80q: several clusters are configured; use CLUSTER/NODE", node)
	}
	if !slices.Contains(d.config.Clusters, cluster) && cluster != csr.MachineCluster {
		return out, fmt.Errorf("node %.80q: cluster %.80q is not configured; configured clusters: %v",
			node, cluster, d.config.Clusters)
	}
	out.Cluster = cluster
	out.Node = name
	return out, nil
}

// reasons has the codes of RFC 5280 section 5.3.1 that a leaf can have. certificateHold is not offered, since nothing
// would lift it.
var reasons = map[string]int{
	"": 0, "keyCompromise": 1, "affiliationChanged": 3, "superseded": 4, "cessationOfOperation": 5,
	"privilegeWithdrawn": 9,
}

// Reasons returns the names of the reasons, by number.
func Reasons() []string {
	return []string{"keyCompromise", "affiliationChanged", "superseded", "cessationOfOperation", "privilegeWithdrawn"}
}

// ReasonCode returns the number of a reason, or 0.
func ReasonCode(name string) int { return reasons[name] }

func reasonName(n int) string {
	for name, x := range reasons {
		if x == n {
			return name
		}
	}
	return fmt.Sprint(n)
}

// ListRevocations returns the revocations and how far they are delivered. It first waits until this replica has
// published the requested CRL number, and its agents have answered.
func (d *Distributor) ListRevocations(
	ctx context.Context, q *chanceryv1.ListRevocationsRequest,
) (*chanceryv1.ListRevocationsResponse, error) {
	if err := access.Audited(ctx, d.config.ActorOf, d.config.Log, "revoke list"); err != nil {
		return nil, err
	}
	select {
	case <-d.manager.Refreshed():
	case <-ctx.Done():
		return nil, status.FromContextError(ctx.Err()).Err()
	case <-time.After(MaxWait): // a long log or an unresponsive key: report what is known
	}
	if len(d.manager.State().Revocations) > 0 || q.GetCrlNumber() > 0 {
		d.awaitPublished(ctx, q.GetCrlNumber(), q.GetWait().AsDuration())
	}
	s := d.manager.State()
	published := d.published()
	all, have := d.countAgents()
	resp := &chanceryv1.ListRevocationsResponse{
		Agents: uint32(all), Acknowledged: uint32(have), NotEnforcing: d.notEnforcing(), Published: published,
		MissingLogs: slices.Concat(s.MissingLogs, published.Gaps, d.downstreamGaps()), Unconfirmed: d.unconfirmed(),
	}
	if len(s.Revocations) > 0 {
		resp.MissingLogs = append(resp.MissingLogs, d.abandonedGaps()...)
	}
	if s.Err != nil {
		resp.Delayed = s.Err.Error()
	} else if crls := d.selection(); crls.Revoking {
		resp.Delayed = strings.Join(crls.Missing, "; ")
	}
	resp.Delayed = cmp.Or(resp.Delayed, d.parentGap(), d.heldBack())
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
func (d *Distributor) ListServed(
	ctx context.Context, _ *chanceryv1.ListServedRequest,
) (*chanceryv1.ListServedResponse, error) {
	if err := access.Audited(ctx, d.config.ActorOf, d.config.Log, "log audit --against agents"); err != nil {
		return nil, err
	}
	all, omitted := d.hub.Served()
	return &chanceryv1.ListServedResponse{Agents: all, Omitted: omitted}, nil
}

// ServerNodeWarning returns the warning about a revoked node on which a replica has run.
func ServerNodeWarning(node string) string {
	return "node " + node + " has run a server of this CA, so whoever controls it has the sealing key and the state. " +
		"A revocation is not enough; see docs/security/stolen-server.md"
}

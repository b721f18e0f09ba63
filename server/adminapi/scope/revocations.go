package scope

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/roles"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust"
)

// maxRevocations keeps one scope from using up document.MaxRevocations.
const maxRevocations = 500

// machineNode begins the node of a machine.
const machineNode = csr.MachineCluster + "/"

// revoke is the rule for Revoke. It checks that all affected certificates are within the scope, and that the scope has
// not reached maxRevocations.
func (c call) revoke(ctx context.Context, request any) (any, error) {
	q := request.(*chanceryv1.RevokeRequest)
	if q.GetDryRun() {
		return c.planRevocation(ctx, q)
	}
	p := q.GetPredicate()
	if p.GetSpiffeId() == "" { // only the log tells whose certificates these are
		if _, err := c.plan(ctx, &chanceryv1.RevokeRequest{Predicate: p, Reason: q.GetReason()}); err != nil {
			return nil, err
		}
	} else if refused := c.checkIdentity(p.GetSpiffeId()); refused != nil {
		return nil, refused.Status()
	}
	if c.stored() >= maxRevocations {
		return nil, Reject("your scope has %d revocations, which is its limit; ask an admin", maxRevocations).Status()
	}
	response, err := c.handle(ctx, q)
	if err != nil {
		return nil, err
	}
	return c.revoked(response.(*chanceryv1.RevokeResponse), q.GetWait().AsDuration() > 0), nil
}

// planRevocation is the rule for a dry run of Revoke.
func (c call) planRevocation(ctx context.Context, request any) (any, error) {
	plan, err := c.plan(ctx, request.(*chanceryv1.RevokeRequest))
	if err != nil {
		return nil, err
	}
	return c.revoked(plan, false), nil
}

// plan returns what a revocation matches in this replica's log, or an error unless all of that is within the scope.
func (c call) plan(ctx context.Context, q *chanceryv1.RevokeRequest) (*chanceryv1.RevokeResponse, error) {
	p := q.GetPredicate()
	machine, isMachine := strings.CutPrefix(p.GetNode(), machineNode)
	var refused *access.Rejection
	switch {
	case p.GetSpiffeId() != "":
		refused = c.checkIdentity(p.GetSpiffeId())
	case isMachine:
		refused = c.targets(c.Rows).checkMachine(machine)
	case p.GetSerial() == "":
		refused = Reject("only an admin may revoke by time alone, or a node of a cluster; name a SPIFFE ID, a serial "+
			"or --node %sNAME", machineNode)
	}
	if refused != nil {
		return nil, refused.Status()
	}
	plan, err := c.Plan(ctx, q)
	outOfScope := slices.ContainsFunc(plan.GetCertificates(),
		func(x *chanceryv1.RevokedCertificate) bool { return !c.HasID(x.GetSpiffeId()) })
	switch {
	case err != nil:
		return nil, err
	case p.GetSerial() != "" && (outOfScope || plan.GetCount() == 0):
		return nil, Reject("this replica's log has no unexpired certificate of your scope with that serial; revoke " +
			"its SPIFFE ID, or add the replica that issued it to the address").Status()
	case outOfScope:
		return nil, closed(true, "machine", machine).Status()
	case isMachine && plan.GetCount() > uint64(len(plan.GetCertificates())):
		return nil, Reject("machine %s has too many certificates to check; revoke their SPIFFE IDs, or ask an admin",
			machine).Status()
	}
	return plan, nil
}

// restore is the rule for Restore. It needs the same rights as revoking the identity, and cannot lift an admin's
// revocation. The transaction checks that again, because an admin may revoke meanwhile.
func (c call) restore(ctx context.Context, request any) (any, error) {
	text := request.(*chanceryv1.RestoreRequest).GetSpiffeId()
	if refused := c.checkIdentity(text); refused != nil {
		return nil, refused.Status()
	}
	id, _ := trust.ParseID(text) // checkIdentity has parsed it
	if err := document.CheckScopedRestore(c.Rows.Document().Revocations(c.Domain), id); err != nil {
		return nil, Reject("%v", err).Status()
	}
	return c.handle(ctx, request)
}

// checkIdentity rejects a SPIFFE ID outside the scope. It also rejects the ID of a machine that is closed to the scope,
// because revoking that ID stops all of the machine's registrations.
func (c call) checkIdentity(id string) *access.Rejection {
	if !c.HasID(id) {
		return Outside(false, "the SPIFFE ID", id, c.paths)
	}
	path := document.IdentityPath(id)
	t := c.targets(c.Rows)
	for _, m := range rows.Machines.Find(c.Rows) {
		if m.Value.Path == path && t.checkMachine(m.Name) != nil {
			return closed(true, "the machine with the ID", id)
		}
	}
	return nil
}

// HasID reports whether a SPIFFE ID is in one of the CA's trust domains, and has a path of the scope.
func (c call) HasID(text string) bool {
	id, err := trust.ParseID(text)
	return err == nil && slices.Contains(c.Rows.Document().Names(c.Domain), id.Domain()) && c.hasPath(id.Path())
}

// hasNode reports whether a node, written as @machines/NAME, is a machine of the scope.
func (c call) hasNode(node string) bool {
	name, ok := strings.CutPrefix(node, machineNode)
	return ok && c.HasMachine(name)
}

// stored counts the scope's revocations that are still in effect. A revocation by serial records no identity, so it
// belongs to the caller that made it.
func (c call) stored() (n int) {
	now := time.Now()
	for _, r := range c.Rows.Document().Revocations(c.Domain) {
		own := r.Author() == c.caller.Name || c.HasID(r.SPIFFEID) || c.hasNode(r.Cluster+"/"+r.Node)
		if own && (r.Until == nil || now.Before(*r.Until)) {
			n++
		}
	}
	return n
}

// listRevocations returns the revocations of the scope's IDs and machines, and those that the caller has made by
// serial. It hides the names of other admins.
func (c call) listRevocations(ctx context.Context, request any) (any, error) {
	response, err := c.handle(ctx, request)
	if err != nil {
		return nil, err
	}
	all := response.(*chanceryv1.ListRevocationsResponse)
	t := c.targets(c.Rows)
	var own []*chanceryv1.Revocation
	for _, r := range all.Revocations {
		p := r.GetPredicate()
		byCaller := r.Actor == c.caller.Name
		onMachine := c.hasNode(p.GetNode()) && t.checkMachine(strings.TrimPrefix(p.GetNode(), machineNode)) == nil
		ownSerial := p.GetSerial() != "" && byCaller
		if c.HasID(p.GetSpiffeId()) || onMachine || ownSerial {
			own = append(own, r)
		}
		if !byCaller {
			r.Actor = "another admin"
		}
	}
	waited := len(own) > 0 && request.(*chanceryv1.ListRevocationsRequest).GetWait().AsDuration() > 0
	return &chanceryv1.ListRevocationsResponse{
		Revocations: own, Unconfirmed: all.Unconfirmed, Published: published(all.Published),
		MissingLogs: gaps(all.MissingLogs), NotEnforcing: Summary(all.NotEnforcing, someConsumers),
		Delayed: delayed(all.Delayed, waited && all.Acknowledged < all.Agents),
	}, nil
}

// revoked returns the part of a response that the caller may read. waited says whether the request waited for the
// agents.
func (c call) revoked(r *chanceryv1.RevokeResponse, waited bool) *chanceryv1.RevokeResponse {
	if c.caller.Role >= roles.Viewer {
		return r
	}
	out := &chanceryv1.RevokeResponse{
		Count: r.Count, Revocation: r.Revocation, Unconfirmed: r.Unconfirmed, Confirmed: r.Confirmed,
		Downstream: r.Downstream, Published: published(r.Published), MissingLogs: gaps(r.MissingLogs),
		NotEnforcing: Summary(r.NotEnforcing, someConsumers), Warnings: Summary(r.Warnings, someWarnings),
		Delayed: delayed(r.Delayed, waited && r.Acknowledged < r.Agents),
	}
	for _, x := range r.Certificates {
		if !c.hasNode(x.Node) {
			x.Node = ""
		}
		if c.HasID(x.SpiffeId) {
			out.Certificates = append(out.Certificates, x)
		}
	}
	return out
}

// The server's own reports name consumers and revocations of the whole CA. These texts keep only their verdicts, so
// that an incomplete revocation is still reported as one.
const (
	AskViewer     = "; a viewer or an admin can see the details"
	someConsumers = "some consumers" + AskViewer
	someWarnings  = "this has side effects, such as programs that must restart" + AskViewer
	someGaps      = "a log was not searched, or a CRL is incomplete" + AskViewer
	// otherLog marks the line with which a dry run names another replica's log, which the command then searches.
	otherLog = ": a dry run searches only the log"
)

// Summary replaces any lines, which may name the objects of others, with one text.
func Summary(lines []string, text string) []string {
	if len(lines) == 0 {
		return nil
	}
	return []string{text}
}

// gaps replaces the lines about unsearched logs and incomplete CRLs with someGaps. It keeps those marked by otherLog.
func gaps(lines []string) (out []string) {
	for _, line := range lines {
		if !strings.Contains(line, otherLog) {
			line = someGaps
		}
		out = collect.AppendNew(out, line)
	}
	return out
}

// published keeps the number of the CRLs, and summarizes their gaps.
func published(p *chanceryv1.PublishedCRLs) *chanceryv1.PublishedCRLs {
	if p == nil {
		return nil
	}
	return &chanceryv1.PublishedCRLs{Number: p.Number, Gaps: gaps(p.Gaps)}
}

// delayed returns why a revocation is not yet in effect everywhere, without details, or "".
func delayed(why string, agentsLag bool) string {
	switch {
	case why != "":
		return "the CRLs are not up to date" + AskViewer
	case agentsLag:
		return "not every agent has confirmed the latest CRLs" + AskViewer
	}
	return ""
}

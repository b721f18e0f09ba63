package meshwhy

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/diagnose/why"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/callpath"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/witness"
	"github.com/chancery-project/chancery/trust"
)

// query returns the call as the server's proxy sees it.
func (d *callDiagnosis) query(b *callpath.Backends, mtls bool) policy.Query {
	ip, _ := netip.ParseAddr(b.Address)
	q := policy.Query{Capability: policy.TCP, Destination: netip.AddrPortFrom(ip, b.Port), Service: b.Service}
	if mtls {
		q.Peer.ID, _ = trust.ParseID(d.idOf(d.facts.Client))
		q.Peer.ServerName = d.facts.Port.TLS.SNI
	}
	if i := slices.IndexFunc(d.facts.Client.Addresses, func(a netip.Addr) bool { return a.Is4() == ip.Is4() }); i >= 0 {
		q.Peer.Source = d.facts.Client.Addresses[i]
	}
	protocol := b.Policies.Port(b.Port).Protocol
	request := d.Call.Request
	request.Host = cmp.Or(request.Host, d.facts.Host)
	// Decide whether the server's proxy sees an HTTP request. The empty cases leave the call a TCP connection.
	switch {
	case b.Proxy == callpath.Ztunnel && b.Service == "":
		q.Capability = policy.Ztunnel
	case terminatesTLS(b):
		q.Capability = policy.HTTP
		q.Request = &request
	case d.facts.Client.Proxy == callpath.Envoy && d.originatesTLS(): // the server's proxy sees only encrypted bytes
	case protocol == policy.ProtocolOpaque || protocol == policy.ProtocolTLS:
	case d.http() || protocol != policy.ProtocolDetect:
		q.Capability = policy.HTTP
		q.Request = &request
	}
	// Claims without an issuer stand for any valid token. With one, they may not be those of the required token.
	requests := b.Policies.ForService(b.Service).Requests
	if q.Request != nil && request.Claims["iss"] != nil && len(policy.RequiredRules(requests)) > 0 {
		witness.Authenticate(q.Request, requests, request.Claims, nil)
	}
	return q
}

// checkPolicies decides the call by the server's policies, and records the decision.
func (d *callDiagnosis) checkPolicies(b *callpath.Backends, e *policy.Effective, mtls bool) {
	at := describeBackends(b)
	q := d.query(b, mtls)
	t := e.Explain(q)
	d.decisions = append(d.decisions, CallDecision{backendsName(b), b.Count, q.Capability, t.Decision})
	what := "the connection"
	effect := "the server's proxy closes it"
	if r := q.Request; r != nil {
		path, _, _ := strings.Cut(r.Path, "?") // a query can hold secrets
		what = r.Method + " " + path
		effect = "the server's proxy answers 403"
		if t.Decision.LacksToken() {
			effect = "the server's proxy answers 401"
		}
	}
	switch t.Decision.Outcome {
	case policy.Denied:
		if by := t.Decision.Policy; by != nil && by.Name == enforcement.RevokedPolicy {
			d.Add("policy", why.Problem, why.FixRevoked(q.Peer.ID.String()),
				"%s: the client's identity %s is revoked, so the server's proxy refuses it", at, q.Peer.ID)
			return
		}
		d.Add("policy", why.Problem,
			"see each rule with `chancery policy explain --from ID --to NAMESPACE/WORKLOAD:PORT`",
			"%s: %s is %s, so %s%s", at, what, strings.TrimSuffix(t.Why, "."), effect, misses(t))
	case policy.NeedsExternal:
		d.Add("policy", why.Unknown, "read the provider's log", "on %s to %s, %s", what, at, t.Why)
	default:
		d.Add("policy", why.OK, "", "%s: %s is %s", at, what, t.Why)
		if t.DryRun != nil && t.DryRun.Outcome == policy.Denied {
			d.Add("policy", why.Note, "", "%s: the dry-run policies would deny it", at)
		}
	}
	d.checkAssumptions(b, e, q, t.Decision.Outcome)
}

// misses says why the first few ALLOW rules do not match. It returns "" if a particular policy has decided the call,
// because the lack of a match is then not the reason.
func misses(t policy.Trace) string {
	const most = 3
	var all []string
	for _, x := range t.Tried {
		if t.Decision.Policy == nil && x.Action == policy.Allow && !x.DryRun && !x.Matched && len(all) < most {
			all = append(all, fmt.Sprintf(". %s: %s", x.Policy, x.Why))
		}
	}
	return strings.Join(all, "")
}

// checkAssumptions reports the assumptions behind a decision that may not hold for the real call.
func (d *callDiagnosis) checkAssumptions(
	b *callpath.Backends, e *policy.Effective, q policy.Query, outcome policy.Outcome,
) {
	if b.Name == "" {
		d.Add("policy", why.Unknown, "", "the labels of %s are unknown, so policies with a selector were not evaluated",
			describeBackends(b))
	}
	for _, note := range witness.Unsaid(e.Set(), &q) {
		d.Add("policy", why.Note, "", "%s", note)
	}
	if q.Request == nil {
		return
	}
	if len(e.Set().Requests) > 0 && q.Request.Claims == nil {
		d.Add("policy", why.Note,
			"give its claims with --claim, or verify one with the --jwt of `chancery policy explain`",
			"the server verifies tokens, and the result is for a request without one")
	}
	// If nobody has declared the protocol, find out whether the decision would differ for a call that is not HTTP.
	q.Capability = policy.TCP
	if d.facts.Port.Protocol == mesh.Unknown && d.Protocol == "" && !terminatesTLS(b) {
		if t := e.Explain(q); t.Decision.Outcome != outcome {
			d.Add("policy", why.Unknown, "give --tcp or --path, or declare the port's protocol",
				"the port's protocol is detected, and another protocol than HTTP is %s", t.Why)
		}
	}
}

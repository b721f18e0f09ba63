package why

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/callpath"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/gateway"
	"github.com/chancery-project/chancery/policy/witness"
	"github.com/chancery-project/chancery/trust"
)

// backendsName names a group of endpoints by its first.
func backendsName(b *callpath.Backends) string {
	name := b.Address
	if b.Name != "" {
		name = b.Namespace + "/" + b.Name
	}
	return fmt.Sprint(name, ":", b.Port)
}

// describeBackends names a group of endpoints by its first, and says how many more it has.
func describeBackends(b *callpath.Backends) string {
	return text.Sample([]string{backendsName(b)}, b.Count)
}

// checkBackends checks the call to one group of endpoints: its transport, the server's identity, and then the policies.
func (d *callDiagnosis) checkBackends(b *callpath.Backends) {
	at := describeBackends(b)
	var e *policy.Effective
	var err error
	if b.Policies != nil {
		e, err = policy.NewEffective(b.Policies)
	}
	defer d.addNotices(b) // last, so that the summary names an obstacle if there is one
	if b.Delegated && slices.ContainsFunc(b.Notices, enforcement.Notice.Open) {
		return // its proxy has other policies than b.Policies
	}
	if b.Proxy == callpath.None && b.Enforcer() == dataplane.OwnEnvoy {
		d.add("policy", Unknown, fixExplain, "%s has its own Envoy, whose listeners the server does not know", at)
		return
	}
	mtls := d.usesMTLS(b)
	if !d.checkTransport(b, e, mtls) || (mtls && !d.checkNaming(b, e)) {
		return
	}
	switch {
	case b.Proxy == callpath.None:
		d.add("policy", Note, "", "%s: the port has no proxy, so no policy is enforced", at)
	case b.Proxy == callpath.Linkerd:
		d.add("policy", Unknown, fixExplain, "the policies of Linkerd's proxy at %s were not evaluated", at)
	case err != nil:
		d.add("policy", Unknown, "use the server's version of this command", "the policies of %s cannot be read: %v",
			at, err)
	case e == nil:
		d.add("policy", Unknown, "run `chancery policy status`", "the server has no policies for %s", at)
	default:
		d.checkPolicies(b, e, mtls)
	}
}

// addNotices reports the policies that the endpoints' proxy does not enforce as written.
func (d *callDiagnosis) addNotices(b *callpath.Backends) {
	for _, n := range b.Notices {
		n.Expected = n.Expected || n.Outcome == enforcement.Closes // the decision shows whether it closes this call
		d.addNotice(describeBackends(b)+": ", n)
	}
}

// usesMTLS reports whether the client's proxy uses mesh mTLS.
func (d *callDiagnosis) usesMTLS(b *callpath.Backends) bool {
	switch mode := d.f.Port.TLS.Mode; d.f.Client.Proxy {
	case callpath.Envoy:
		return mode == mesh.MeshMutual || (mode == mesh.Auto && b.MTLS)
	case callpath.Ztunnel, callpath.Linkerd:
		row := enforcement.MTLSTo(b.Enforcer())
		return row != nil && row.On(d.f.Client.Enforcer(), 0).Outcome == enforcement.Enforced
	}
	return false
}

// checkTransport reports whether the server accepts the client's transport, and adds a finding either way. e holds the
// server's policies, and may be nil. mtls is set if the client uses mesh mTLS.
func (d *callDiagnosis) checkTransport(b *callpath.Backends, e *policy.Effective, mtls bool) bool {
	at := describeBackends(b)
	client := d.f.Client.Proxy
	clientMode := d.f.Port.TLS.Mode
	serverMode := policy.Permissive
	var from *policy.Ref
	if e != nil && b.Proxy != callpath.Linkerd {
		serverMode, from = e.Mode(b.Port)
	}
	by := "its PeerAuthentication"
	effect := "the server's proxy closes the connection"
	if from != nil {
		by = from.String()
	}
	if client == callpath.Envoy && d.http() {
		effect += " and the client's answers 503"
	}
	const fixRule = "remove the DestinationRule's tls.mode, so that automatic mTLS applies"
	switch strict := serverMode == policy.Strict && !mtls; {
	case strict && client == callpath.None:
		d.add("mtls", Problem, "inject a proxy into the client, or make the port PERMISSIVE",
			"%s: %s is STRICT and the client has no proxy, so %s", at, by, effect)
	case strict && client == callpath.Envoy && clientMode != mesh.Auto:
		d.add("mtls", Problem, fixRule, "%s: %s is STRICT and a DestinationRule sets the mode %s, so %s", at, by, clientMode,
			effect)
	case strict:
		d.add("mtls", Problem, "give both the same kind of proxy, or make the port PERMISSIVE",
			"%s: %s is STRICT, and the client's %s sends plaintext to %s, so %s", at, by, client, b.Proxy, effect)
	case mtls && client == callpath.Envoy && b.Proxy != callpath.Envoy:
		d.add("mtls", Problem, fixRule, "%s: a DestinationRule demands mesh mTLS and the server has no Envoy, so %s",
			at, d.refusal("the client's proxy", 503))
	case mtls && client == callpath.Envoy && serverMode == policy.Disable:
		d.add("mtls", Problem, fixRule, "%s: a DestinationRule demands mesh mTLS and %s is DISABLE, so %s", at, by,
			d.refusal("the client's proxy", 503))
	case mtls && terminatesTLS(b) && !d.declaresHTTP():
		d.add("mtls", Problem, "give the port the mode DISABLE in a PeerAuthentication",
			"%s: the gateway's proxy terminates TLS, but not inside mesh mTLS, so an HTTPS request fails", at)
	case !mtls && terminatesTLS(b) && d.declaresHTTP() && !d.originatesTLS():
		d.add("mtls", Problem, "use HTTPS, and name the Service's port https",
			"%s: the call is plain HTTP and the gateway's port takes HTTPS, so %s", at, effect)
	default:
		d.describeTransport(b, mtls)
		return true
	}
	return false
}

// describeTransport reports a transport that the server accepts.
func (d *callDiagnosis) describeTransport(b *callpath.Backends, mtls bool) {
	at := describeBackends(b)
	switch client := d.f.Client.Proxy; {
	case mtls:
		d.add("mtls", OK, "", "%s: mesh mTLS", at)
	case terminatesTLS(b):
		d.add("mtls", Note, "", "%s: HTTPS, which the gateway's proxy terminates; its certificate was not checked", at)
	case client == callpath.Envoy && d.originatesTLS():
		d.add("mtls", Unknown, "", "a DestinationRule sets the mode %s for %s, and its certificates were not checked",
			d.f.Port.TLS.Mode, at)
	case client != callpath.None && b.Proxy != callpath.None && client != b.Proxy:
		d.add("mtls", Note, "give both the same kind of proxy",
			"%s: plaintext, which it accepts; %s cannot use mTLS with %s", at, client, b.Proxy)
	default:
		d.add("mtls", Note, "", "%s: plaintext, which it accepts", at)
	}
}

// originatesTLS reports whether a DestinationRule makes an Envoy start TLS that is not the mesh's.
func (d *callDiagnosis) originatesTLS() bool {
	return d.f.Port.TLS.Mode == mesh.Simple || d.f.Port.TLS.Mode == mesh.Mutual
}

// checkNaming checks that the client accepts the server's identity, and reports whether the call goes on.
func (d *callDiagnosis) checkNaming(b *callpath.Backends, e *policy.Effective) bool {
	if !d.f.Client.Enforcer().HasAgent() {
		return true
	}
	at := describeBackends(b)
	id := d.idOf(b.Workload)
	accepted := d.f.Identities
	source := "secure naming"
	fix := "run `chancery naming show " + d.service() + " --why`"
	if sans := d.f.Port.TLS.SANs; len(sans) > 0 {
		accepted = sans
		source = "a DestinationRule"
		fix = "correct the rule's subjectAltNames"
	}
	// same reports whether an accepted name is the server's identity, in any of the mesh's trust domains.
	same := func(name string) bool {
		domain, path, _ := strings.Cut(strings.TrimPrefix(name, "spiffe://"), "/")
		return slices.Contains(d.f.TrustDomains, domain) && path == "ns/"+b.Namespace+"/sa/"+b.Account
	}
	effect := d.refusal("the client's proxy", 503)
	switch {
	case len(accepted) == 0:
		d.add("naming", Problem, fix, "%s: secure naming lists no identity for the service, so %s", at, effect)
	case b.Account == "":
		d.add("naming", Unknown, "", "%s has no pod, so its identity is unknown; the client accepts %s", at,
			strings.Join(accepted, ", "))
		return true
	case !slices.ContainsFunc(accepted, same):
		d.add("naming", Problem, fix, "%s: it has the identity %s, and %s accepts only %s, so %s", at, id, source,
			strings.Join(accepted, ", "), effect)
	case isRevoked(e, id):
		d.add("naming", Problem, fixRevoked(id), "%s: its identity %s is revoked, so %s", at, id, effect)
	default:
		d.add("naming", OK, "", "%s: the client accepts %s", at, id)
		return true
	}
	return false
}

// isRevoked reports whether the policies, which may be nil, deny a SPIFFE ID as revoked.
func isRevoked(e *policy.Effective, name string) bool {
	id, err := trust.ParseID(name)
	return err == nil && e != nil && slices.ContainsFunc(e.Explain(policy.Query{Peer: policy.Peer{ID: id}}).Tried,
		func(t policy.Tried) bool { return t.Matched && t.Policy.Name == enforcement.RevokedPolicy })
}

// query returns the call as the server's proxy sees it.
func (d *callDiagnosis) query(b *callpath.Backends, mtls bool) policy.Query {
	ip, _ := netip.ParseAddr(b.Address)
	q := policy.Query{Capability: policy.TCP, Destination: netip.AddrPortFrom(ip, b.Port), Service: b.Service}
	if mtls {
		q.Peer.ID, _ = trust.ParseID(d.idOf(d.f.Client))
		q.Peer.ServerName = d.f.Port.TLS.SNI
	}
	if i := slices.IndexFunc(d.f.Client.Addresses, func(a netip.Addr) bool { return a.Is4() == ip.Is4() }); i >= 0 {
		q.Peer.Source = d.f.Client.Addresses[i]
	}
	protocol := b.Policies.Port(b.Port).Protocol
	request := d.Call.Request
	request.Host = cmp.Or(request.Host, d.f.Host)
	// Decide whether the server's proxy sees an HTTP request. The empty cases leave the call a TCP connection.
	switch {
	case b.Proxy == callpath.Ztunnel && b.Service == "":
		q.Capability = policy.Ztunnel
	case terminatesTLS(b):
		q.Capability = policy.HTTP
		q.Request = &request
	case d.f.Client.Proxy == callpath.Envoy && d.originatesTLS(): // the server's proxy sees only encrypted bytes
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

// declaresHTTP reports whether the Service declares the port as HTTP/1 or HTTP/2.
func (d *callDiagnosis) declaresHTTP() bool {
	return d.f.Port.Protocol == mesh.HTTP || d.f.Port.Protocol == mesh.HTTP2
}

// terminatesTLS reports whether the endpoints are a gateway's, on an HTTPS port.
func terminatesTLS(b *callpath.Backends) bool {
	return b.Policies != nil && b.Enforcer().HasAgent() &&
		gateway.Of(b.Policies.Workload.Labels, false).Terminates(b.Port)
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
			d.add("policy", Problem, fixRevoked(q.Peer.ID.String()),
				"%s: the client's identity %s is revoked, so the server's proxy refuses it", at, q.Peer.ID)
			return
		}
		d.add("policy", Problem, "see each rule with `chancery policy explain --from ID --to NAMESPACE/WORKLOAD:PORT`",
			"%s: %s is %s, so %s%s", at, what, strings.TrimSuffix(t.Why, "."), effect, misses(t))
	case policy.NeedsExternal:
		d.add("policy", Unknown, "read the provider's log", "on %s to %s, %s", what, at, t.Why)
	default:
		d.add("policy", OK, "", "%s: %s is %s", at, what, t.Why)
		if t.DryRun != nil && t.DryRun.Outcome == policy.Denied {
			d.add("policy", Note, "", "%s: the dry-run policies would deny it", at)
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
		d.add("policy", Unknown, "", "the labels of %s are unknown, so policies with a selector were not evaluated",
			describeBackends(b))
	}
	for _, note := range witness.Unsaid(e.Set(), &q) {
		d.add("policy", Note, "", "%s", note)
	}
	if q.Request == nil {
		return
	}
	if len(e.Set().Requests) > 0 && q.Request.Claims == nil {
		d.add("policy", Note, "give its claims with --claim, or verify one with the --jwt of `chancery policy explain`",
			"the server verifies tokens, and the result is for a request without one")
	}
	// If nobody has declared the protocol, find out whether the decision would differ for a call that is not HTTP.
	q.Capability = policy.TCP
	if d.f.Port.Protocol == mesh.Unknown && d.Protocol == "" && !terminatesTLS(b) {
		if t := e.Explain(q); t.Decision.Outcome != outcome {
			d.add("policy", Unknown, "give --tcp or --path, or declare the port's protocol",
				"the port's protocol is detected, and another protocol than HTTP is %s", t.Why)
		}
	}
}

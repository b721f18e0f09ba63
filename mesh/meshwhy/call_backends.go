package meshwhy

import (
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/diagnose/why"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/callpath"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/gateway"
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
		d.Add("policy", why.Unknown, fixExplain, "%s has its own Envoy, whose listeners the server does not know", at)
		return
	}
	mtls := d.usesMTLS(b)
	if !d.checkTransport(b, e, mtls) || (mtls && !d.checkNaming(b, e)) {
		return
	}
	switch {
	case b.Proxy == callpath.None:
		d.Add("policy", why.Note, "", "%s: the port has no proxy, so no policy is enforced", at)
	case b.Proxy == callpath.Linkerd:
		d.Add("policy", why.Unknown, fixExplain, "the policies of Linkerd's proxy at %s were not evaluated", at)
	case err != nil:
		d.Add("policy", why.Unknown, "use the server's version of this command",
			"the policies of %s cannot be read: %v", at, err)
	case e == nil:
		d.Add("policy", why.Unknown, "run `chancery policy status`", "the server has no policies for %s", at)
	default:
		d.checkPolicies(b, e, mtls)
	}
}

// addNotices reports the policies that the endpoints' proxy does not enforce as written.
func (d *callDiagnosis) addNotices(b *callpath.Backends) {
	for _, n := range b.Notices {
		n.Expected = n.Expected || n.Outcome == enforcement.Closes // the decision shows whether it closes this call
		addNotice(&d.Report, describeBackends(b)+": ", n)
	}
}

// usesMTLS reports whether the client's proxy uses mesh mTLS.
func (d *callDiagnosis) usesMTLS(b *callpath.Backends) bool {
	switch mode := d.facts.Port.TLS.Mode; d.facts.Client.Proxy {
	case callpath.Envoy:
		return mode == mesh.MeshMutual || (mode == mesh.Auto && b.MTLS)
	case callpath.Ztunnel, callpath.Linkerd:
		row := enforcement.MTLSTo(b.Enforcer())
		return row != nil && row.On(d.facts.Client.Enforcer(), 0).Outcome == enforcement.Enforced
	}
	return false
}

// checkTransport reports whether the server accepts the client's transport, and adds a finding either way. e holds the
// server's policies, and may be nil. mtls is set if the client uses mesh mTLS.
func (d *callDiagnosis) checkTransport(b *callpath.Backends, e *policy.Effective, mtls bool) bool {
	at := describeBackends(b)
	client := d.facts.Client.Proxy
	clientMode := d.facts.Port.TLS.Mode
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
		d.Add("mtls", why.Problem, "inject a proxy into the client, or make the port PERMISSIVE",
			"%s: %s is STRICT and the client has no proxy, so %s", at, by, effect)
	case strict && client == callpath.Envoy && clientMode != mesh.Auto:
		d.Add("mtls", why.Problem, fixRule, "%s: %s is STRICT and a DestinationRule sets the mode %s, so %s", at, by,
			clientMode, effect)
	case strict:
		d.Add("mtls", why.Problem, "give both the same kind of proxy, or make the port PERMISSIVE",
			"%s: %s is STRICT, and the client's %s sends plaintext to %s, so %s", at, by, client, b.Proxy, effect)
	case mtls && client == callpath.Envoy && b.Proxy != callpath.Envoy:
		d.Add("mtls", why.Problem, fixRule,
			"%s: a DestinationRule demands mesh mTLS and the server has no Envoy, so %s",
			at, d.refusal("the client's proxy", 503))
	case mtls && client == callpath.Envoy && serverMode == policy.Disable:
		d.Add("mtls", why.Problem, fixRule, "%s: a DestinationRule demands mesh mTLS and %s is DISABLE, so %s", at, by,
			d.refusal("the client's proxy", 503))
	case mtls && terminatesTLS(b) && !d.declaresHTTP():
		d.Add("mtls", why.Problem, "give the port the mode DISABLE in a PeerAuthentication",
			"%s: the gateway's proxy terminates TLS, but not inside mesh mTLS, so an HTTPS request fails", at)
	case !mtls && terminatesTLS(b) && d.declaresHTTP() && !d.originatesTLS():
		d.Add("mtls", why.Problem, "use HTTPS, and name the Service's port https",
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
	switch client := d.facts.Client.Proxy; {
	case mtls:
		d.Add("mtls", why.OK, "", "%s: mesh mTLS", at)
	case terminatesTLS(b):
		d.Add("mtls", why.Note, "", "%s: HTTPS, which the gateway's proxy terminates; its certificate was not checked",
			at)
	case client == callpath.Envoy && d.originatesTLS():
		d.Add("mtls", why.Unknown, "",
			"a DestinationRule sets the mode %s for %s, and its certificates were not checked",
			d.facts.Port.TLS.Mode, at)
	case client != callpath.None && b.Proxy != callpath.None && client != b.Proxy:
		d.Add("mtls", why.Note, "give both the same kind of proxy",
			"%s: plaintext, which it accepts; %s cannot use mTLS with %s", at, client, b.Proxy)
	default:
		d.Add("mtls", why.Note, "", "%s: plaintext, which it accepts", at)
	}
}

// originatesTLS reports whether a DestinationRule makes an Envoy start TLS that is not the mesh's.
func (d *callDiagnosis) originatesTLS() bool {
	return d.facts.Port.TLS.Mode == mesh.Simple || d.facts.Port.TLS.Mode == mesh.Mutual
}

// checkNaming checks that the client accepts the server's identity, and reports whether the call goes on.
func (d *callDiagnosis) checkNaming(b *callpath.Backends, e *policy.Effective) bool {
	if !d.facts.Client.Enforcer().HasAgent() {
		return true
	}
	at := describeBackends(b)
	id := d.idOf(b.Workload)
	accepted := d.facts.Identities
	source := "secure naming"
	fix := "run `chancery naming show " + d.service() + " --why`"
	if sans := d.facts.Port.TLS.SANs; len(sans) > 0 {
		accepted = sans
		source = "a DestinationRule"
		fix = "correct the rule's subjectAltNames"
	}
	// same reports whether an accepted name is the server's identity, in any of the mesh's trust domains.
	same := func(name string) bool {
		domain, path, _ := strings.Cut(strings.TrimPrefix(name, "spiffe://"), "/")
		return slices.Contains(d.facts.TrustDomains, domain) && path == "ns/"+b.Namespace+"/sa/"+b.Account
	}
	effect := d.refusal("the client's proxy", 503)
	switch {
	case len(accepted) == 0:
		d.Add("naming", why.Problem, fix, "%s: secure naming lists no identity for the service, so %s", at, effect)
	case b.Account == "":
		d.Add("naming", why.Unknown, "", "%s has no pod, so its identity is unknown; the client accepts %s", at,
			strings.Join(accepted, ", "))
		return true
	case !slices.ContainsFunc(accepted, same):
		d.Add("naming", why.Problem, fix, "%s: it has the identity %s, and %s accepts only %s, so %s", at, id, source,
			strings.Join(accepted, ", "), effect)
	case isRevoked(e, id):
		d.Add("naming", why.Problem, why.FixRevoked(id), "%s: its identity %s is revoked, so %s", at, id, effect)
	default:
		d.Add("naming", why.OK, "", "%s: the client accepts %s", at, id)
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

// declaresHTTP reports whether the Service declares the port as HTTP/1 or HTTP/2.
func (d *callDiagnosis) declaresHTTP() bool {
	return d.facts.Port.Protocol == mesh.HTTP || d.facts.Port.Protocol == mesh.HTTP2
}

// terminatesTLS reports whether the endpoints are a gateway's, on an HTTPS port.
func terminatesTLS(b *callpath.Backends) bool {
	return b.Policies != nil && b.Enforcer().HasAgent() &&
		gateway.Of(b.Policies.Workload.Labels, false).Terminates(b.Port)
}

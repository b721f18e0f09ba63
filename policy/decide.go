package policy

// Reasons that Decide gives. They are constants, so that a decision allocates nothing; Explain adds names and fields.
// Users' PolicyTest assertions match on Decision.Why, so rewording it breaks their tests.
const (
	whyPlain       = "plain text, and the port takes mTLS only"
	whyTLS         = "mTLS, and the port takes plain text only"
	whyPath        = "the path cannot be normalised: proxies answer 400"
	whyGateway     = "the gateway refuses this spelling of the host, the path or X-Forwarded-For"
	whyToken       = "the request has a token that was not taken"
	whyNoToken     = "the request lacks a required token"
	whyDeny        = "a rule of a DENY policy matches"
	whyCustom      = "a rule of a CUSTOM policy matches, and its provider denies it"
	whyAsk         = "a rule of a CUSTOM policy matches, so its provider is to be asked"
	whyNoneMatches = "there are ALLOW policies, and none matches"
	whyAllow       = "a rule of an ALLOW policy matches"
	whyNoPolicy    = "no policy denies it, and there is no ALLOW policy"
)

// Decide evaluates a query against the policies that its enforcer sees, in this order: mTLS, CUSTOM, tokens, DENY, the
// port policy, ALLOW. If several rules match, the first by policy namespace and name decides. CUSTOM sees the original
// headers, because proxies call the provider before they read tokens.
func (e *Effective) Decide(q Query) Decision {
	e = e.ForService(q.Service)
	unreadable := e.normalize(&q)
	if q.Capability == Linkerd {
		return e.decideLinkerd(&q)
	}
	v := e.ruleIndex(q.Capability)
	mode, from := e.Mode(q.Destination.Port())
	if d, denied := e.transport(&q, mode, from); denied {
		return d
	}
	var f Facts
	if !f.Read(&q, e.world(&q, mode)) {
		return Decision{Outcome: Denied, Rule: -1, Why: whyPath}
	}
	if unreadable || e.edge.Refuses(f.host, f.path) {
		return Decision{Outcome: Denied, Rule: -1, Why: whyGateway}
	}
	// Match the CUSTOM rules on the original headers. An unasked rule is one whose provider is unusable; it denies.
	f.Early()
	custom := v.custom.First(&f)
	unasked := v.unasked.First(&f)
	f.Late()
	if unasked != nil {
		p := v.policies[unasked.Policy]
		return Decision{Outcome: Denied, Policy: &p.Ref, Rule: unasked.Index, Why: p.Instead}
	}
	if custom != nil && q.External == ExternalDenies {
		return Decision{Outcome: Denied, Policy: &v.policies[custom.Policy].Ref, Rule: custom.Index,
			Provider: v.policies[custom.Policy].Provider, Why: whyCustom}
	}
	if d, denied := e.tokens(&q); denied {
		return d
	}
	if r := v.deny.First(&f); r != nil {
		d := Decision{Outcome: Denied, Policy: &v.policies[r.Policy].Ref, Rule: r.Index, Why: whyDeny}
		if v.policies[r.Policy].Instead != "" {
			d.Why = v.policies[r.Policy].Instead
		}
		return d
	}
	port := Decision{Outcome: Allowed, Rule: -1, Why: whyNoPolicy}
	if len(e.ports) > 0 && q.Capability != Ztunnel { // for ztunnel, port policies are among the DENY rules
		if port = e.port(q.Destination.Port()).decide(&f); port.Outcome == Denied {
			return port
		}
	}
	allow := v.allow.First(&f)
	switch {
	case v.allows > 0 && allow == nil:
		return Decision{Outcome: Denied, Rule: -1, Why: whyNoneMatches}
	case custom != nil && q.External != ExternalAllows:
		return Decision{Outcome: NeedsExternal, Policy: &v.policies[custom.Policy].Ref, Rule: custom.Index,
			Provider: v.policies[custom.Policy].Provider, Why: whyAsk, Scope: port.Scope}
	case allow != nil:
		return Decision{Outcome: Allowed, Policy: &v.policies[allow.Policy].Ref, Rule: allow.Index, Why: whyAllow,
			Scope: port.Scope}
	}
	return port
}

// world returns the mesh settings that affect how a query is read. On a TCP port with mTLS disabled, no peer has an
// identity; ztunnel has no such mode.
func (e *Effective) world(q *Query, mode Mode) RuleScope {
	m := &e.set.Mesh
	return RuleScope{Paths: e.set.pathsAt(e.edge), Domains: m.TrustDomains, Federated: m.Federated,
		NoIdentity: mode == Disable && q.Capability != Ztunnel}
}

// normalize defaults the capability to HTTP if the query has a request, and drops the request for other capabilities.
// It also finds the client's address and the host as the workload's proxy does. unreadable is set if a gateway would
// refuse the request's X-Forwarded-For.
func (e *Effective) normalize(q *Query) (unreadable bool) {
	if q.Capability == "" {
		q.Capability = TCP
		if q.Request != nil {
			q.Capability = HTTP
		}
	}
	if q.Capability != HTTP && q.Capability != Linkerd {
		q.Request = nil
	}
	if q.Capability == HTTP && q.Request != nil && e.edge.Gateway {
		q.Request = new(*q.Request)
		q.Request.Host = e.edge.Host(q.Request.Host)
	}
	switch {
	case e.edge.Direct() && q.Peer.Source.IsValid():
		q.Peer.Remote = q.Peer.Source
	case q.Request != nil && !q.Peer.Remote.IsValid():
		q.Peer.Remote, unreadable = e.edge.Client(q.Peer.Source, q.Request.Headers["x-forwarded-for"])
	}
	return unreadable
}

// transport returns a denial and true if the port's mTLS mode alone refuses the connection. from is the object that
// sets the mode. A DISABLE port refuses TLS only if it speaks HTTP and the proxy does not terminate HTTPS there. A TCP
// client may speak TLS to such a port; it is accepted without an identity.
func (e *Effective) transport(q *Query, mode Mode, from *Ref) (Decision, bool) {
	plain := q.Peer.ID.IsZero()
	terminated := plain && e.edge.Terminates(q.Destination.Port())
	switch {
	case mode == Strict && plain:
		return Decision{Outcome: Denied, Policy: from, Rule: -1, Why: whyPlain}, true
	case mode == Disable && q.Peer.encrypted() && q.Capability == HTTP && !terminated:
		return Decision{Outcome: Denied, Policy: from, Rule: -1, Why: whyTLS}, true
	}
	return Decision{}, false
}

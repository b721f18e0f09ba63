// Package explain describes the decision on one request, for `chancery policy explain` and the console. It also reports
// how far a workload's policies protect it.
package explain

import (
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/assert"
	"github.com/chancery-project/chancery/policy/parse"
	"github.com/chancery-project/chancery/policy/witness"
	"github.com/chancery-project/chancery/policy/workloads"
)

// Question is a request or connection to a workload.
type Question struct {
	To       string // NAMESPACE/WORKLOAD:PORT, as the user wrote it
	Workload *workloads.Workload
	Policies *policy.Effective
	Query    policy.Query
	Token    bool // the user gave a token or claims
	// AnyProtocol is set if the user named neither a protocol nor any part of a request.
	AnyProtocol bool
	Parser      parse.Parser
	Notes       []string // about the sources of the policies
}

// Explanation is a decision and its reasons. Its JSON is that of `chancery policy explain -o json`.
type Explanation struct {
	To       string   `json:"to"`
	Workload string   `json:"workload"`
	Service  string   `json:"service,omitempty"`
	From     string   `json:"from"`
	Protocol string   `json:"protocol"`
	Request  *Request `json:"request,omitempty"`
	policy.Trace
	// OnTCP is the outcome if the port turns out to be plain TCP. It is set only if that differs.
	OnTCP policy.Outcome `json:"onTcp,omitempty"`
	// Labels are Linkerd's metric labels, where a port policy took part in the decision.
	Labels map[string]string `json:"labels,omitempty"`
	// Notes include the attributes that policies check but the query omits.
	Notes []string `json:"notes,omitempty"`
}

// Request is the HTTP request that was decided.
type Request struct {
	Method   string         `json:"method"`
	Path     string         `json:"path"`
	Host     string         `json:"host"`
	Claims   map[string]any `json:"claims,omitempty"`
	BadToken string         `json:"badToken,omitempty"`
}

// Decision decides a question as the workload's proxy would.
func Decision(q Question) *Explanation {
	e := q.Policies
	query := q.Query
	one := q.Workload
	x := &Explanation{To: q.To, Workload: one.String(), Service: query.Service, From: assert.PeerName(query.Peer),
		Protocol: string(query.Capability), Trace: e.Explain(query), Notes: slices.Clone(q.Notes)}
	x.Labels = Labels(x.Decision.Scope)
	x.OnTCP = q.OnTCP()
	if x.OnTCP != "" {
		x.Notes = append(x.Notes, fmt.Sprintf("the protocol of port %d is not known, so HTTP is assumed; if it is "+
			"plain TCP, the connection is %s", query.Destination.Port(), outcomes[x.OnTCP]))
	}
	if x.Service == "" && len(e.Set().Services()) > 0 {
		x.Notes = append(x.Notes, "this waypoint's policies depend on the Service; give --service or --host")
	}
	set := e.ForService(query.Service).Set()
	if query.Capability == policy.Linkerd && len(set.Authorizations)+len(set.Requests) > 0 {
		x.Notes = append(x.Notes, "Istio policies select this workload, and Linkerd's proxy does not enforce them")
	}
	x.Notes = append(x.Notes, q.Parser.LinkerdSettings().Warnings(&one.Workload)...)
	if r := query.Request; r != nil {
		x.Request = &Request{r.Method, r.Path, r.Host, r.Claims, r.BadToken}
	}
	x.Notes = append(x.Notes, witness.Unsaid(set, &query)...)
	if q.Token && len(set.Requests) == 0 {
		x.Notes = append(x.Notes, "no RequestAuthentication applies to this workload: its proxy ignores the token")
	}
	port := query.Destination.Port()
	if listens := one.Listens(port) || one.IsProxyPort(port); len(one.Ports) > 0 && !listens && !one.IsWaypoint() {
		x.Notes = append(x.Notes, fmt.Sprintf(
			"%s does not declare port %d; use the workload's port, not the Service's: %s", one, port, one.Known()))
	}
	return x
}

// OnTCP returns the outcome for a plain TCP connection, if the port is only assumed to speak HTTP and that outcome
// differs from the request's. Otherwise it is empty.
func (q Question) OnTCP() policy.Outcome {
	if !q.AnyProtocol || q.Query.Capability != policy.HTTP || !q.Workload.AssumesHTTP(q.Query.Destination.Port()) {
		return ""
	}
	connection := q.Query
	connection.Capability = policy.TCP
	connection.Request = nil
	if outcome := q.Policies.Decide(connection).Outcome; outcome != q.Policies.Decide(q.Query).Outcome {
		return outcome
	}
	return ""
}

// Outcome names the decision.
func (x *Explanation) Outcome() string { return outcomes[x.Decision.Outcome] }

// Enforcer names the proxy that decides.
func (x *Explanation) Enforcer() string { return enforcers[policy.Capability(x.Protocol)] }

var outcomes = map[policy.Outcome]string{
	policy.Allowed: "allowed", policy.Denied: "denied", policy.NeedsExternal: "allowed if the provider allows it",
}

var enforcers = map[policy.Capability]string{
	policy.HTTP: "HTTP, by Envoy", policy.TCP: "TCP, by Envoy", policy.Ztunnel: "by ztunnel",
	policy.Linkerd: "by Linkerd's proxy",
}

// Labels returns Linkerd's metric labels for a decision.
func Labels(s policy.Scope) map[string]string {
	out := map[string]string{}
	for _, l := range s.Labels() {
		out[l.Name] = l.Value
	}
	return out
}

// Claims parses NAME=VALUE pairs. A repeated name makes a list. It returns nil for none.
func Claims(all []string) map[string]any {
	var out map[string]any
	for _, c := range all {
		name, value, _ := strings.Cut(c, "=")
		if out == nil {
			out = map[string]any{}
		}
		switch have := out[name].(type) {
		case nil:
			out[name] = value
		case string:
			out[name] = []any{have, value}
		case []any:
			out[name] = append(have, value)
		}
	}
	return out
}

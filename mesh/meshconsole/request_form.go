package meshconsole

import (
	"cmp"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/assert"
	"github.com/chancery-project/chancery/policy/explain"
	"github.com/chancery-project/chancery/policy/witness"
	"github.com/chancery-project/chancery/policy/workloads"
	"github.com/chancery-project/chancery/trust"
)

// requestForm describes a request, like the flags of `chancery policy explain`.
type requestForm struct{ From, Port, Method, Path, Host, SourceIP, Headers, Claims, Enforcer string }

func formOf(query url.Values) requestForm {
	get := func(name string) string { return strings.TrimSpace(query.Get(name)) }
	return requestForm{
		From: get("from"), Port: get("port"), Method: get("method"), Path: get("path"), Host: get("host"),
		SourceIP: get("ip"), Headers: get("headers"), Claims: get("claims"), Enforcer: get("enforcer"),
	}
}

// describesRequest reports whether the form has a field that only an HTTP request has.
func (r *requestForm) describesRequest() bool { return r.Method+r.Path+r.Host+r.Headers+r.Claims != "" }

// query validates the form, and turns it into a query for the policies. If the form names no caller, the query is for a
// caller without mutual TLS.
func (r *requestForm) query(
	own trust.Domain, w *workloads.Workload, set *policy.Set, now time.Time,
) (q policy.Query, err error) {
	port, err := strconv.ParseUint(cmp.Or(r.Port, fmt.Sprint(witness.Ports(nil, set)[0])), 10, 16)
	if err != nil || port == 0 {
		return q, fmt.Errorf("port: %q is not a number from 1 to 65535", r.Port)
	}
	if r.Path != "" && !strings.HasPrefix(r.Path, "/") && r.Path != "*" {
		return q, fmt.Errorf("path: %q should start with /", r.Path)
	}
	call := assert.Call{From: cmp.Or(r.From, assert.Plaintext), Method: cmp.Or(r.Method, "GET"),
		Path: cmp.Or(r.Path, "/"), Host: r.Host, SourceIP: r.SourceIP, Headers: map[string]assert.Strings{}}
	switch policy.Capability(r.Enforcer) {
	case "", policy.HTTP, policy.TCP, policy.Ztunnel:
		call.Protocol = r.Enforcer
	case policy.Linkerd:
		call.Linkerd = true
	default:
		return q, fmt.Errorf("enforcer: %q should be http, tcp, ztunnel or linkerd", r.Enforcer)
	}
	for _, line := range linesOf(r.Headers) {
		name, value, ok := strings.Cut(line, ":")
		if name = strings.ToLower(strings.TrimSpace(name)); !ok {
			return q, fmt.Errorf("headers: %q should be NAME: VALUE", line)
		}
		call.Headers[name] = append(call.Headers[name], strings.TrimSpace(value))
	}
	claims := linesOf(r.Claims)
	for _, line := range claims {
		if strings.Index(line, "=") < 1 {
			return q, fmt.Errorf("claims: %q should be NAME=VALUE", line)
		}
	}
	if q, err = call.Query(own, w, uint16(port)); err != nil {
		return q, err
	}
	if q.Request == nil && r.describesRequest() {
		return q, fmt.Errorf("port %d is taken as plain TCP, which has no method, path, host, headers or claims; "+
			"remove them, or choose the enforcer \"Envoy, HTTP\"", port)
	}
	return assert.Present(set, q, explain.Claims(claims), "", now)
}

func linesOf(text string) (out []string) {
	for line := range strings.Lines(text) {
		if line = strings.TrimSpace(line); line != "" {
			out = append(out, line)
		}
	}
	return out
}

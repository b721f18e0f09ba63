package replay

import (
	"bytes"
	"encoding/json/v2"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust"
)

// MaxLine bounds a line of a log, in bytes.
const MaxLine = 1 << 20

// Then is a request's outcome at the time it was logged.
type Then string

// Logged outcomes. Unclear is a 401 or 403 whose origin the line does not show.
const (
	LetIn   Then = "allow"
	Refused Then = "deny"
	Unclear Then = "unclear"
)

// Record is a parsed log line.
type Record struct {
	// Workload is NAMESPACE/NAME; empty if the line does not say.
	Workload string
	Port     uint16 // of the workload; 0: not logged
	TCP      bool
	// Peer is the caller. PeerKnown is set if the line has that field, even with no identity.
	Peer      trust.ID
	PeerKnown bool
	// Source is the direct peer's address and Remote the client's; zero if not logged.
	Source, Remote netip.Addr
	Destination    netip.Addr
	ServerName     string
	ServerKnown    bool // the line has the TLS server name, even an empty one
	Method         string
	Path, Host     string
	// Headers are the logged headers. A nil value means that the header was absent.
	Headers map[string][]string
	// Claims are those of the verified token. ClaimsKnown is set if the line has that field, even with no token.
	Claims      map[string]any
	ClaimsKnown bool
	Then        Then
	// BadToken is set if the request was refused because of an invalid token.
	BadToken bool
	// By is Envoy's name for the policy and rule that denied the request, if the line has it.
	By string
}

// Parse reads one line, in JSON or in one of the text formats that are known: Envoy's default, and Istio's.
func Parse(line []byte) (*Record, error) {
	line = bytes.TrimSpace(line)
	if len(line) > MaxLine {
		return nil, fmt.Errorf("line is longer than %d bytes", MaxLine)
	}
	if !bytes.HasPrefix(line, []byte("{")) {
		return parseText(string(line))
	}
	fields, err := decode(line)
	if err != nil {
		return nil, err
	}
	return recordOf(fields)
}

// entry is a line in JSON. The names are those of Istio's format; docs/traffic/policy.md says which to add. A pointer
// is nil if the line lacks the field, which differs from an empty value.
type entry struct {
	Workload     string         `json:"workload"`
	Namespace    string         `json:"namespace"`
	Event        any            `json:"event"`
	Method       string         `json:"method"`
	Path         string         `json:"path"`
	Authority    string         `json:"authority"`
	Protocol     string         `json:"protocol"`
	Code         any            `json:"response_code"`
	Details      string         `json:"response_code_details"`
	Termination  string         `json:"connection_termination_details"`
	Flags        string         `json:"response_flags"`
	Peer         *string        `json:"downstream_peer_uri_san"`
	Remote       string         `json:"downstream_remote_address"`
	Direct       string         `json:"downstream_direct_remote_address"`
	Local        string         `json:"downstream_local_address"`
	ForwardedFor *string        `json:"x_forwarded_for"`
	ServerName   *string        `json:"requested_server_name"`
	UserAgent    *string        `json:"user_agent"`
	RequestID    *string        `json:"request_id"`
	Upstream     string         `json:"upstream_host"`
	Cluster      string         `json:"upstream_cluster"`
	Headers      map[string]any `json:"headers"`
	Claims       *any           `json:"claims"`
}

// logFields tell an entry from other JSON, such as the proxy's own log, which would pass as an allowed connection.
var logFields = []string{
	"method", "response_code", "response_flags", "connection_termination_details", "downstream_peer_uri_san",
	"downstream_local_address", "upstream_host",
}

func isEntry(fields map[string]any) bool {
	return slices.ContainsFunc(logFields, func(name string) bool { _, has := fields[name]; return has })
}

// decode returns the fields of a line in JSON.
func decode(line []byte) (fields map[string]any, _ error) {
	if !bytes.HasPrefix(line, []byte("{")) || json.Unmarshal(line, &fields) != nil {
		return nil, errors.New("not a JSON object")
	}
	return fields, nil
}

// recordOf converts the fields of a line in JSON.
func recordOf(fields map[string]any) (*Record, error) {
	if !isEntry(fields) {
		return nil, errors.New("not an access log entry: it has none of the fields " + strings.Join(logFields, ", "))
	}
	for k, v := range fields { // Envoy logs an absent value as null or "-"
		if v == "-" || (v == nil && k != "claims" && k != "headers") {
			fields[k] = ""
		}
	}
	text, err := json.Marshal(fields, json.Deterministic(true)) // so that the same error is reported each time
	if err != nil {
		return nil, err
	}
	var e entry
	if err := json.Unmarshal(text, &e); err != nil {
		if s, ok := errors.AsType[*json.SemanticError](err); ok {
			return nil, yamldoc.DecodingError(s)
		}
		return nil, errors.New("malformed JSON object")
	}
	if _, has := fields["claims"]; has && e.Claims == nil {
		e.Claims = new(any)
	}
	return e.record()
}

// record converts an entry. It takes the workload's port from the best source that the line has: the inbound cluster,
// then the upstream host, then the local address.
func (e *entry) record() (*Record, error) {
	r := &Record{Method: e.Method, Path: e.Path, Host: e.Authority, Workload: e.Workload, Headers: map[string][]string{}}
	if e.Namespace != "" && e.Workload != "" && !strings.Contains(e.Workload, "/") {
		r.Workload = e.Namespace + "/" + e.Workload
	}
	code := 0
	switch c := e.Code.(type) {
	case float64:
		code = int(c)
	case string:
		code, _ = strconv.Atoi(c)
	}
	if strings.ContainsFunc(e.Method, func(c rune) bool { return c <= ' ' || c > '~' }) {
		return nil, fmt.Errorf("method %.40q has spaces or characters outside ASCII", e.Method)
	}
	r.TCP = e.Method == ""
	if r.TCP && code != 0 && e.Path != "" {
		return nil, errors.New("it has a path but no method; check that the log format includes `method`")
	}
	if e.Peer != nil {
		first, _, _ := strings.Cut(*e.Peer, ",")
		r.PeerKnown = true
		if first != "" {
			id, err := trust.ParseID(first)
			if err != nil {
				return nil, fmt.Errorf("downstream_peer_uri_san: %w", err)
			}
			r.Peer = id
		}
	}
	r.Remote, _ = address(e.Remote)
	r.Source, _ = address(e.Direct)
	if e.Direct == "" && e.ForwardedFor != nil && *e.ForwardedFor == "" {
		r.Source = r.Remote // no proxy in between
	}
	r.Destination, r.Port = address(e.Local)
	if _, p := address(e.Upstream); p != 0 { // prefer the upstream port, because iptables may have redirected the connection
		r.Port = p
	}
	if p, ok := inboundPort(e.Cluster); ok {
		r.Port = p
	}
	if e.ServerName != nil {
		r.ServerName = *e.ServerName
		r.ServerKnown = true
	}
	for name, v := range map[string]*string{
		"x-forwarded-for": e.ForwardedFor, "user-agent": e.UserAgent, "x-request-id": e.RequestID,
	} {
		if v != nil {
			r.header(name, *v)
		}
	}
	for name, v := range e.Headers {
		s, ok := v.(string)
		if !ok && v != nil {
			return nil, fmt.Errorf("headers.%s should be a string", name)
		}
		if s == "-" {
			s = ""
		}
		r.header(name, s)
	}
	if e.Claims != nil {
		r.ClaimsKnown = true
		r.Claims, _ = (*e.Claims).(map[string]any)
	}
	r.then(code, e.Details, e.Termination, e.Flags)
	if e.Event == "would_close" { // it is still open, and may have no response yet
		r.Then = LetIn
	}
	return r, nil
}

// header records a logged header. An empty value means that the request lacked it.
func (r *Record) header(name, v string) {
	r.Headers[strings.ToLower(name)] = nil
	if v != "" {
		r.Headers[strings.ToLower(name)] = []string{v}
	}
}

// then derives the outcome from the details that Envoy's filters log when they deny.
func (r *Record) then(code int, details, termination, flags string) {
	r.Then = LetIn
	for _, d := range []string{details, termination} {
		for _, prefix := range []string{"rbac_access_denied", "jwt_authn_access_denied", "ext_authz_denied", "ext_authz_error"} {
			if strings.HasPrefix(d, prefix) {
				r.Then = Refused
				r.BadToken = prefix == "jwt_authn_access_denied" && !strings.Contains(d, "{Jwt_is_missing")
				if _, by, ok := strings.Cut(d, "matched_policy["); ok {
					r.By = strings.TrimSuffix(by, "]")
				}
				return
			}
		}
	}
	switch {
	// UAEX is Envoy's flag for a denial by the external authorizer.
	case slices.Contains(strings.Split(flags, ","), "UAEX"):
		r.Then = Refused
	// Without details, a 401 or 403 may come from the proxy or from the application, and a request without any result
	// shows nothing.
	case ((code == 403 || code == 401) && details == "") || (flags == "" && details == "" && code == 0 && !r.TCP):
		r.Then = Unclear
	}
}

// address reads host:port, or a host alone; zero if it is neither.
func address(s string) (netip.Addr, uint16) {
	if ap, err := netip.ParseAddrPort(s); err == nil {
		return ap.Addr().Unmap(), ap.Port()
	}
	a, _ := netip.ParseAddr(s)
	return a.Unmap(), 0
}

// inboundPort returns the port in the name of an Istio sidecar's inbound cluster, such as inbound|8080||.
func inboundPort(cluster string) (uint16, bool) {
	parts := strings.Split(cluster, "|")
	if len(parts) < 2 || parts[0] != "inbound" {
		return 0, false
	}
	n, err := strconv.ParseUint(parts[1], 10, 16)
	return uint16(n), err == nil && n > 0
}

// formats names the fields of the known text formats, by their number of fields: 13 in Envoy's default, and 22 in
// Istio's. A field with an empty name is ignored.
var formats = map[int][]string{
	13: {"", "request", "code", "flags", "", "", "", "", "xff", "ua", "id", "authority", "upstream"},
	22: {"", "request", "code", "flags", "details", "termination", "", "", "", "", "", "xff", "ua", "id", "authority",
		"upstream", "cluster", "", "local", "remote", "sni", ""},
}

// parseText parses a line in one of formats.
func parseText(line string) (*Record, error) {
	fields, err := split(line)
	if err != nil {
		return nil, err
	}
	names, ok := formats[len(fields)]
	if !ok {
		return nil, fmt.Errorf(
			"it has %s; Envoy's default format has 13 and Istio's has 22; use JSON for any other format",
			text.Count(len(fields), "field"))
	}
	get := map[string]string{}
	for i, name := range names {
		if v := fields[i]; name != "" && v != "-" {
			get[name] = v
		}
	}
	logged := func(name string) *string { return new(get[name]) }
	e := entry{Authority: get["authority"], Code: get["code"], Flags: get["flags"], Details: get["details"],
		Termination: get["termination"], Remote: get["remote"], Local: get["local"], Upstream: get["upstream"],
		Cluster: get["cluster"], ForwardedFor: logged("xff"), UserAgent: logged("ua"), RequestID: logged("id")}
	if len(fields) == 22 {
		e.ServerName = logged("sni")
	}
	request := strings.Fields(get["request"])
	if len(request) != 3 {
		return nil, fmt.Errorf("its request is %q; it should be METHOD PATH PROTOCOL", get["request"])
	}
	if request[0] != "-" {
		e.Method = request[0]
		e.Path = request[1]
	}
	return e.record()
}

// split splits a line at spaces, except within a leading [] and within "".
func split(line string) ([]string, error) {
	var out []string
	for line = strings.TrimSpace(line); line != ""; line = strings.TrimLeft(line, " ") {
		end := " "
		switch {
		case line[0] == '[' && len(out) == 0:
			end = "]"
			line = line[1:]
		case line[0] == '"':
			end = `"`
			line = line[1:]
		}
		field, rest, ok := strings.Cut(line, end)
		if !ok && end != " " {
			return nil, fmt.Errorf("a %s is missing", end)
		}
		out = append(out, field)
		line = rest
	}
	return out, nil
}

// Request returns what the line says of the request; nil for a connection.
func (r *Record) Request() *policy.Request {
	if r.TCP {
		return nil
	}
	q := &policy.Request{Method: r.Method, Host: r.Host, Path: r.Path, Headers: map[string][]string{}}
	for name, v := range r.Headers {
		if v != nil {
			q.Headers[name] = v
		}
	}
	return q
}

package lint

import (
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/gateway"
)

// evasions finds the restrictions by path or host that match fewer or more spellings than they appear to.
func (l *linter) evasions(a *policy.Authorization) {
	spellings := l.Mesh.Spellings(l.commonEdge(a))
	eachMatch(a, func(m *policy.Match) {
		values := m.Restricting(a.Action)
		for _, v := range values {
			switch {
			case m.Attribute() == policy.FieldPath && !spellings.Paths:
				l.pathAsInIstio(a, m, v)
			case m.Attribute() == policy.FieldHost && !spellings.Hosts:
				l.hostAsInIstio(a, m, v)
			case m.Attribute() == policy.FieldHost:
				l.hostWithPort(a, m, v)
			}
		}
	})
}

// pathAsInIstio finds a path that another spelling bypasses, where restrictions do not match decoded paths.
func (l *linter) pathAsInIstio(a *policy.Authorization, m *policy.Match, v policy.Value) {
	merges := l.Mesh.Paths == policy.PathMerge || l.Mesh.Paths == policy.PathDecodeMerge
	switch doubled := withDoubleSlash(v); {
	case !merges && doubled != "":
		l.add(PathEvades, a.Ref, m.At, fmt.Sprintf(
			"%s differs from %q for the proxy, but may not for the workload: path normalization %s keeps double "+
				"slashes, except at a gateway without keep-paths; list the allowed paths, or use %s",
			doubled, v.Pattern(), l.Mesh.Paths, policy.PathMerge))
	case strings.ContainsAny(strings.Split(v.Text, "?")[0], "%!$&'()+,;=:@"):
		l.add(PathEvades, a.Ref, m.At, fmt.Sprintf(
			"%q has a character whose escapes the proxy does not decode; use an allow list", v.Pattern()))
	}
}

// hostAsInIstio finds a host that a port bypasses, where restrictions match only the port that they name.
func (l *linter) hostAsInIstio(a *policy.Authorization, m *policy.Match, v policy.Value) {
	withPorts := policy.Value{Type: policy.Prefix, Text: v.Text + ":"}
	switch _, _, hasPort := policy.SplitHost(v.Text); {
	case hasPort:
	case v.Type == policy.Suffix:
		l.add(HostEvades, a.Ref, m.At, fmt.Sprintf(
			"a request that names a port does not match %q; list each host, or use an allow list", v.Pattern()))
	case v.Type == policy.Exact && !slices.Contains(m.Restricting(a.Action), withPorts):
		l.add(HostEvades, a.Ref, m.At, fmt.Sprintf("a request for %s:PORT does not match %q; add %q",
			v.Text, v.Text, withPorts.Pattern()))
	}
}

// hostWithPort finds a restriction that relies on the port in a host, which the client is free to choose.
func (l *linter) hostWithPort(a *policy.Authorization, m *policy.Match, v policy.Value) {
	coversName := func(other policy.Value) bool {
		_, port, _ := policy.SplitHost(other.Text)
		return port == "" && within(v.WithAnyPort(), other.WithAnyPort())
	}
	switch name, port, _ := policy.SplitHost(v.Text); {
	case port == "":
	case name == "":
		l.add(HostEvades, a.Ref, m.At, fmt.Sprintf(
			"a client bypasses %q by writing another port in the Host header; use ports", v.Pattern()))
	case !slices.ContainsFunc(m.Restricting(a.Action), coversName):
		l.add(DenyWidened, a.Ref, m.At, fmt.Sprintf(
			"%q also matches that host with any other port, because a client can write any port in the Host header; "+
				"remove the port, and use ports to restrict only one", v.Pattern()))
	}
}

// withDoubleSlash returns an example of a path that evades a value by a doubled slash, such as //admin* for /admin*, or
// "" if there is none.
func withDoubleSlash(v policy.Value) string {
	anyStart := v.Type == policy.Suffix || v.Type == policy.Present || strings.HasPrefix(v.Text, "/{**}")
	if !anyStart {
		return "/" + v.Pattern()
	}
	end := strings.TrimPrefix(v.Text, "/{**}")
	if i := strings.LastIndexByte(end, '/'); i > 0 {
		return strings.TrimSuffix(v.Pattern(), end) + end[:i] + "/" + end[i:]
	}
	return ""
}

// commonEdge returns a gateway if a policy applies to known workloads and all of them are gateways. It has strict
// paths if all of them do.
func (l *linter) commonEdge(a *policy.Authorization) gateway.Edge {
	known := len(l.on[a.Ref]) > 0
	common := gateway.Edge{Gateway: known, StrictPaths: known}
	for _, i := range l.on[a.Ref] {
		edge := l.Workloads[i].Edge()
		common.Gateway = common.Gateway && edge.Gateway
		common.StrictPaths = common.StrictPaths && edge.StrictPaths
	}
	return common
}

package meshwhy

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/chancery-project/chancery/diagnose/why"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/callpath"
	"github.com/chancery-project/chancery/policy"
)

// checkService checks that the service has the port and is open, and reports whether further checks make sense.
func (d *callDiagnosis) checkService() bool {
	f := d.facts
	closed := (f.Port != nil && f.Port.TLS.Mode == mesh.Closed) || (f.Port == nil && len(f.Closures) > 0)
	switch {
	case !f.Found:
		d.Add("service", why.Problem, "check the namespace and the name; an ExternalName service is not in the mesh",
			"the mesh has no service %s", d.service())
	case closed && f.Client.Enforcer().HasAgent():
		d.Add("service", why.Problem, "correct the object that `chancery mesh status` names",
			"the destination is closed, so %s: %s", d.refusal("the client's proxy", 503),
			cmp.Or(strings.Join(f.Closures, "; "), "an object is invalid or over a limit"))
	case f.Port == nil:
		d.Add("service", why.Problem, "name one of the service's ports, not the pod's",
			"the service has no such TCP port; it has %v", f.Ports)
	default:
		d.Add("service", why.OK, "", "port %d, protocol %s", f.Port.Number, cmp.Or(f.Port.Protocol, "detected"))
		return true
	}
	return false
}

// http reports whether the call is an HTTP request.
func (d *callDiagnosis) http() bool {
	if p := d.facts.Port; p != nil && p.Protocol != mesh.Unknown {
		return p.Protocol != mesh.TCP
	}
	return d.Protocol != policy.TCP
}

// refusal describes how a proxy refuses the call: with the given status for HTTP, or else by closing the connection.
func (d *callDiagnosis) refusal(proxy string, status int) string {
	if d.http() {
		return fmt.Sprintf("%s answers %d", proxy, status)
	}
	return proxy + " closes the connection"
}

// checkEndpoints checks that the client has endpoints, and reports whether the caller should check their policies next.
// It returns false for an external service and for a call through a waypoint, which it checks itself.
func (d *callDiagnosis) checkEndpoints() bool {
	f := d.facts
	effect := "the connection is refused"
	if f.Client.Proxy == callpath.Envoy {
		effect = d.refusal("the client's proxy", 503)
	}
	if f.External {
		d.checkExternal(effect)
		return false
	}
	for _, reason := range f.RouteErrors {
		d.Add("route", why.Problem, "run `chancery mesh route --from POD --to DESTINATION`",
			"the client's ztunnel fails: %s", reason)
	}
	usable := f.Omitted
	for _, b := range f.Backends {
		usable += b.Count
	}
	if len(f.Unnamed) > 0 && f.Client.Enforcer().HasAgent() {
		status := why.Note
		result := "proxies do not use its pods"
		if usable == 0 && len(f.Remote) == 0 {
			status = why.Problem
			result = effect
		}
		d.Add("naming", status, "run `chancery naming show "+d.service()+" --why`",
			"secure naming does not list the service account %s for the service, so %s",
			strings.Join(f.Unnamed, ", "), result)
	}
	switch {
	case usable > 0:
		d.Add("endpoints", why.OK, "", "the client uses %d of %d", usable, f.Endpoints)
	case len(f.Remote) > 0:
		d.Add("endpoints", why.OK, "", "none is usable in the client's cluster, so it uses mesh mTLS to %s",
			d.remoteEndpoints())
	case f.Elsewhere:
		d.Add("endpoints", why.Unknown, "",
			"none is usable in the client's cluster, and those in others were not checked")
	case f.Endpoints == 0:
		d.Add("endpoints", why.Problem, "compare the Service's selector with the pods' labels",
			"the service has no endpoints in the client's cluster, so %s", effect)
	case f.Ready == 0:
		d.Add("endpoints", why.Problem, "check the pods' readiness, and the Service's targetPort",
			"no endpoint is ready on this port (%d in total), so %s", f.Endpoints, effect)
	case f.NodeLocal:
		d.Add("endpoints", why.Problem, "run a pod on that node, or remove internalTrafficPolicy: Local",
			"the service has no ready endpoint on the client's node, so %s", effect)
	default:
		d.Add("endpoints", why.Problem, "run `chancery mesh status`", "no ready endpoint is usable, so %s", effect)
	}
	d.checkRemote(usable)
	if f.Omitted > 0 {
		d.Add("endpoints", why.Unknown, "", "%s not checked",
			text.Phrase(f.Omitted, "endpoint with other labels was", "endpoints with other labels were"))
	}
	if f.Waypoint {
		d.checkWaypoints()
	}
	return !f.Waypoint
}

// checkExternal checks a call to an external service. effect describes what happens if no backend can be reached.
func (d *callDiagnosis) checkExternal(effect string) {
	f := d.facts
	switch v := enforcement.ExternalPermissions.Judge(f.Client.Enforcer(), 0, true); {
	case v.Gap():
		d.Add("endpoints", why.Unknown, "", "the service is external, and its permissions are %s", v.Warning())
	case len(f.Denials) > 0 && len(f.Denials) == f.Endpoints:
		d.Add("policy", why.Problem, "see the permissions in `chancery mesh external`",
			"the client may use no backend of the external service; denied by: %s",
			strings.Join(slices.Compact(slices.Sorted(slices.Values(f.Denials))), ", "))
	case f.Ready == 0:
		d.Add("endpoints", why.Problem, "check the egress and the zones in `chancery mesh external`",
			"the client can reach no backend of the external service, so %s", effect)
	default:
		d.Add("policy", why.OK, "", "the client may use %d of the external service's %s",
			f.Endpoints-len(f.Denials), text.Count(f.Endpoints, "backend"))
	}
}

// remoteEndpoints describes the endpoints in other clusters.
func (d *callDiagnosis) remoteEndpoints() string {
	var all []string
	for _, r := range d.facts.Remote {
		all = append(all, fmt.Sprintf("%s in cluster %s, such as %s", text.Count(r.Count, "endpoint"), r.Cluster,
			net.JoinHostPort(r.Address, strconv.Itoa(int(r.Port)))))
	}
	return strings.Join(all, "; ")
}

// checkRemote says whether the client's proxy can use the endpoints of other clusters. usable counts its local ones.
func (d *callDiagnosis) checkRemote(usable int) {
	f := d.facts
	offered := strings.Join(d.facts.OfferedBy, ", ")
	switch {
	case len(f.Remote) > 0 && usable > 0:
		d.Add("remote", why.OK, "", "if those fail, the client uses mesh mTLS to %s", d.remoteEndpoints())
	case len(f.Remote) > 0:
		d.Add("policy", why.Unknown, fixExplain+" in that cluster",
			"the policies of the endpoints in other clusters were not evaluated")
	case offered == "" && f.Global:
		d.Add("remote", why.Note, "",
			"the service is global, but no other cluster exports a ready endpoint with a proxy")
	case offered == "": // no other cluster has the service
	case !f.Global:
		d.Add("remote", why.Note, "label the Service istio.io/global=true in the client's cluster",
			"the service is local here, so the client does not use its endpoints in %s", offered)
	case f.Client.Proxy == callpath.Ztunnel: // the remaining advice is about Envoy sidecars
	case f.Client.Proxy != callpath.Envoy:
		d.Add("remote", why.Note, "inject a proxy into the client", "only an injected proxy uses the endpoints in %s",
			offered)
	default:
		d.Add("remote", why.Note, "see the warnings of `chancery mesh status`",
			"the client uses no endpoint in %s: none has this port and address family, a DestinationRule replaces mesh "+
				"mTLS, or the Service is headless or node-local", offered)
	}
}

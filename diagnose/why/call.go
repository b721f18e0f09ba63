package why

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/callpath"
	"github.com/chancery-project/chancery/policy"
)

const fixExplain = "run `chancery policy explain --from ID --to NAMESPACE/WORKLOAD:PORT`"

// Call is a request or connection from a pod to a service.
type Call struct {
	Ends *adminv1.DescribeCallRequest // the client's pod, and the service or host that it calls
	// Request is what the client sends if the port speaks HTTP. An empty Host stands for the service's.
	Request policy.Request
	// Protocol is what the client speaks, if the user said so. A port's declared protocol takes precedence.
	Protocol policy.Capability
}

// CallReport is the diagnosis of a Call.
type CallReport struct {
	Report
	// Decisions has what the policies decide at each kind of endpoint.
	Decisions []CallDecision `json:"decisions"`
	// Unchecked lists the causes of failure that a server cannot see.
	Unchecked []string `json:"unchecked"`
}

// CallDecision is the decision at some of a service's endpoints.
type CallDecision struct {
	Endpoint  string            `json:"endpoint"` // the first
	Endpoints int               `json:"endpoints"`
	Protocol  policy.Capability `json:"protocol"`
	policy.Decision
}

// callDiagnosis is the state of one call of DiagnoseCall.
type callDiagnosis struct {
	diagnosis
	Call
	f         *callpath.Facts // what the server knows about the call's path
	decisions []CallDecision
}

// DiagnoseCall judges a server's facts about a call. pods are the diagnoses of the call's client and server pods, if
// any.
func DiagnoseCall(c Call, f *callpath.Facts, pods ...Report) CallReport {
	d := &callDiagnosis{Call: c, f: f, decisions: []CallDecision{}}
	d.report.Subject = "call from " + c.Ends.GetPodNamespace() + "/" + c.Ends.GetPod() + " to " + d.service()
	if port := c.Ends.GetPort(); port != 0 {
		d.report.Subject += fmt.Sprint(":", port)
	}
	if d.checkClient() && !d.checkOutside() && d.checkService() && d.checkEndpoints() {
		for i := range f.Backends {
			d.checkBackends(&f.Backends[i])
		}
	}
	d.checkCapture()
	for _, pod := range pods {
		d.addPod(pod)
	}
	if len(f.SourceErrors) > 0 {
		d.add("sources", Unknown, "run `chancery mesh status`", "the server's view of the mesh may be stale: %s",
			strings.Join(f.SourceErrors, "; "))
	}
	if f.Scoped {
		d.markViewersCommands()
	}
	d.concludeWith("The "+d.report.Subject, "is allowed, and the mesh has a path for it",
		"meets no known obstacle, but ")
	return CallReport{Report: d.report, Decisions: d.decisions, Unchecked: d.unchecked()}
}

// markViewersCommands amends the advice that names a command which the server refuses to a scoped admin.
func (d *callDiagnosis) markViewersCommands() {
	for i, c := range d.report.Checks {
		for _, command := range []string{"`chancery policy explain", "`chancery mesh ", "`chancery naming "} {
			if strings.Contains(c.Fix, command) {
				d.report.Checks[i].Fix = c.Fix + " (ask a viewer or an admin: your scope cannot run that command)"
			}
		}
	}
}

// unchecked lists the possible causes of a failure that the server cannot see.
func (d *callDiagnosis) unchecked() []string {
	if d.f.Outside != nil {
		return uncheckedOutside
	}
	all := []string{
		"whether the application listens; if the server's proxy logs the details via_upstream, the status is its own",
		"NetworkPolicies and the network between the pods",
	}
	if d.f.Client.Proxy == callpath.Envoy {
		all = append(all, "whether the connection bypasses the client's proxy, because of an excluded port or a CNI "+
			"that balances services at the socket, as Cilium can without socketLB.hostNamespaceOnly=true; the proxy "+
			"then logs no line for "+d.service())
	}
	if e := d.f.Client.Enforcer(); e == dataplane.None || e == dataplane.Linkerd || e == dataplane.Istio {
		v := enforcement.SecureNaming.Judge(e, 0, true)
		all = append(all, "the server's identity, because secure naming is "+v.Warning())
	}
	return all
}

// addPod adds one check that sums up the report on a pod.
func (d *diagnosis) addPod(pod Report) {
	status := map[Verdict]Status{Healthy: OK, Incomplete: Unknown, Unhealthy: Problem}[pod.Verdict]
	fix := ""
	if status != OK {
		fix = "run `chancery why " + strings.TrimPrefix(pod.Subject, "pod ") + "`"
	}
	d.add("pod", status, fix, "%s", strings.TrimSuffix(strings.Replace(pod.Summary, "Pod ", "pod ", 1), "."))
}

// idOf returns a workload's SPIFFE ID.
func (d *callDiagnosis) idOf(w callpath.Workload) string {
	domain := ""
	if len(d.f.TrustDomains) > 0 {
		domain = d.f.TrustDomains[0]
	}
	return mesh.Client{Namespace: w.Namespace, ServiceAccount: w.Account}.ID(domain)
}

// checkClient describes the client's proxy, and reports whether further checks make sense.
func (d *callDiagnosis) checkClient() bool {
	switch client := d.f.Client; {
	case client.Proxy == callpath.None && client.Enforcer() != dataplane.None:
		d.add("client", Unknown, fixExplain, "the client has a proxy whose configuration the server does not know")
		return false
	case client.Enforcer() == dataplane.Istio:
		d.report.SPIFFEID = d.idOf(client)
		d.add("client", Unknown, "", "the client has Istio's proxy, whose routing the server does not know")
	case client.Proxy == callpath.None:
		d.add("client", Note, "", "it has no proxy, so it sends plaintext and has no identity")
	case client.Proxy == callpath.Linkerd:
		d.add("client", Unknown, "", "the client has Linkerd's proxy, whose routing the server does not know")
	default:
		d.report.SPIFFEID = d.idOf(client)
		d.add("client", OK, "", "it has %s, and the identity %s", client.Proxy, d.report.SPIFFEID)
	}
	return true
}

// checkCapture warns that Cilium may replace a Service's address before the client's proxy sees it.
func (d *callDiagnosis) checkCapture() {
	if d.f.Cilium && d.f.Client.Proxy != callpath.None {
		d.add("capture", Unknown, "install Cilium with socketLB.hostNamespaceOnly=true",
			"Cilium runs on the client's node, and its settings are unknown. If it balances services at the socket, "+
				"the proxy sees a pod's address in place of the service's, so the service's TLS settings and "+
				"identities do not apply")
	}
}

// checkService checks that the service has the port and is open, and reports whether further checks make sense.
func (d *callDiagnosis) checkService() bool {
	f := d.f
	closed := (f.Port != nil && f.Port.TLS.Mode == mesh.Closed) || (f.Port == nil && len(f.Closures) > 0)
	switch {
	case !f.Found:
		d.add("service", Problem, "check the namespace and the name; an ExternalName service is not in the mesh",
			"the mesh has no service %s", d.service())
	case closed && f.Client.Enforcer().HasAgent():
		d.add("service", Problem, "correct the object that `chancery mesh status` names",
			"the destination is closed, so %s: %s", d.refusal("the client's proxy", 503),
			cmp.Or(strings.Join(f.Closures, "; "), "an object is invalid or over a limit"))
	case f.Port == nil:
		d.add("service", Problem, "name one of the service's ports, not the pod's",
			"the service has no such TCP port; it has %v", f.Ports)
	default:
		d.add("service", OK, "", "port %d, protocol %s", f.Port.Number, cmp.Or(f.Port.Protocol, "detected"))
		return true
	}
	return false
}

// http reports whether the call is an HTTP request.
func (d *callDiagnosis) http() bool {
	if p := d.f.Port; p != nil && p.Protocol != mesh.Unknown {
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
	f := d.f
	effect := "the connection is refused"
	if f.Client.Proxy == callpath.Envoy {
		effect = d.refusal("the client's proxy", 503)
	}
	if f.External {
		d.checkExternal(effect)
		return false
	}
	for _, why := range f.RouteErrors {
		d.add("route", Problem, "run `chancery mesh route --from POD --to DESTINATION`",
			"the client's ztunnel fails: %s", why)
	}
	usable := f.Omitted
	for _, b := range f.Backends {
		usable += b.Count
	}
	if len(f.Unnamed) > 0 && f.Client.Enforcer().HasAgent() {
		status := Note
		result := "proxies do not use its pods"
		if usable == 0 && len(f.Remote) == 0 {
			status = Problem
			result = effect
		}
		d.add("naming", status, "run `chancery naming show "+d.service()+" --why`",
			"secure naming does not list the service account %s for the service, so %s",
			strings.Join(f.Unnamed, ", "), result)
	}
	switch {
	case usable > 0:
		d.add("endpoints", OK, "", "the client uses %d of %d", usable, f.Endpoints)
	case len(f.Remote) > 0:
		d.add("endpoints", OK, "", "none is usable in the client's cluster, so it uses mesh mTLS to %s",
			d.remoteEndpoints())
	case f.Elsewhere:
		d.add("endpoints", Unknown, "", "none is usable in the client's cluster, and those in others were not checked")
	case f.Endpoints == 0:
		d.add("endpoints", Problem, "compare the Service's selector with the pods' labels",
			"the service has no endpoints in the client's cluster, so %s", effect)
	case f.Ready == 0:
		d.add("endpoints", Problem, "check the pods' readiness, and the Service's targetPort",
			"no endpoint is ready on this port (%d in total), so %s", f.Endpoints, effect)
	case f.NodeLocal:
		d.add("endpoints", Problem, "run a pod on that node, or remove internalTrafficPolicy: Local",
			"the service has no ready endpoint on the client's node, so %s", effect)
	default:
		d.add("endpoints", Problem, "run `chancery mesh status`", "no ready endpoint is usable, so %s", effect)
	}
	d.checkRemote(usable)
	if f.Omitted > 0 {
		d.add("endpoints", Unknown, "", "%s not checked",
			text.Phrase(f.Omitted, "endpoint with other labels was", "endpoints with other labels were"))
	}
	if f.Waypoint {
		d.checkWaypoints()
	}
	return !f.Waypoint
}

// checkWaypoints follows the call through each waypoint, and then as the waypoint's own call to the backends.
func (d *callDiagnosis) checkWaypoints() {
	client := d.f.Client
	if len(d.f.Waypoints) == 0 {
		d.add("policy", Unknown, fixExplain+" for the waypoint",
			"the call passes a waypoint, whose policies were not evaluated")
	}
	for _, w := range d.f.Waypoints {
		name := path.Join(w.Cluster, w.Namespace, w.Name)
		if w.Service == "" {
			d.add("waypoint", Problem, "give the Service a waypoint in its own namespace, in each cluster",
				"the waypoint %s does not serve the Service, and closes the connection", name)
			continue
		}
		d.add("waypoint", OK, "", "the call passes %s, which calls the backends as %s", name, d.idOf(w.Workload))
		d.checkBackends(&callpath.Backends{
			Workload: w.Workload, Address: w.Address, Count: 1, Port: mesh.WaypointPort, Policies: w.AtZtunnel,
		})
		d.checkBackends(&w.Backends)
		if w.Cluster != "" && w.Cluster != client.Cluster {
			d.add("endpoints", Unknown, "", "the backends in cluster %s were not checked", w.Cluster)
			continue
		}
		// Behind the waypoint, the backends see the waypoint as the client.
		d.f.Client = w.Workload
		for i := range d.f.Backends {
			d.checkBackends(&d.f.Backends[i])
		}
		d.f.Client = client
	}
	for _, b := range d.f.Backends {
		if d.admitsClient(&b) {
			d.add("waypoint", Note, "make the pod admit only the waypoint, as `chancery proxy waypoint --backends` does",
				"the client can avoid the waypoint's policies by dialing %s directly", describeBackends(&b))
		}
	}
}

// admitsClient reports whether the backends would accept a call that the client makes directly, without the waypoint.
func (d *callDiagnosis) admitsClient(b *callpath.Backends) bool {
	if b.Proxy == callpath.None || b.Policies == nil {
		return b.Proxy == callpath.None
	}
	e, err := policy.NewEffective(b.Policies)
	return err == nil && e.Decide(d.query(b, d.usesMTLS(b))).Outcome == policy.Allowed
}

// checkExternal checks a call to an external service. effect describes what happens if no backend can be reached.
func (d *callDiagnosis) checkExternal(effect string) {
	f := d.f
	switch v := enforcement.ExternalPermissions.Judge(f.Client.Enforcer(), 0, true); {
	case v.Gap():
		d.add("endpoints", Unknown, "", "the service is external, and its permissions are %s", v.Warning())
	case len(f.Denials) > 0 && len(f.Denials) == f.Endpoints:
		d.add("policy", Problem, "see the permissions in `chancery mesh external`",
			"the client may use no backend of the external service; denied by: %s",
			strings.Join(slices.Compact(slices.Sorted(slices.Values(f.Denials))), ", "))
	case f.Ready == 0:
		d.add("endpoints", Problem, "check the egress and the zones in `chancery mesh external`",
			"the client can reach no backend of the external service, so %s", effect)
	default:
		d.add("policy", OK, "", "the client may use %d of the external service's %s",
			f.Endpoints-len(f.Denials), text.Count(f.Endpoints, "backend"))
	}
}

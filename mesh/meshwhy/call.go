package meshwhy

import (
	"fmt"
	"strings"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/diagnose/why"
	"github.com/chancery-project/chancery/health/enforcement"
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
	why.Report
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
	why.Report // so far
	Call
	facts     *callpath.Facts // what the server knows about the call's path
	decisions []CallDecision
}

// DiagnoseCall judges a server's facts about a call. pods are the diagnoses of the call's client and server pods, if
// any.
func DiagnoseCall(c Call, f *callpath.Facts, pods ...why.Report) CallReport {
	d := &callDiagnosis{Call: c, facts: f, decisions: []CallDecision{}}
	d.Subject = "call from " + c.Ends.GetPodNamespace() + "/" + c.Ends.GetPod() + " to " + d.service()
	if port := c.Ends.GetPort(); port != 0 {
		d.Subject += fmt.Sprint(":", port)
	}
	for _, crash := range f.Crashes { // first, because they may cause other problems
		d.Add("proxy", why.Problem, why.FixCrash, "%s", crash)
	}
	if d.checkClient() && !d.checkOutside() && d.checkService() && d.checkEndpoints() {
		for i := range f.Backends {
			d.checkBackends(&f.Backends[i])
		}
	}
	d.checkCapture()
	for _, pod := range pods {
		d.AddPod(pod)
	}
	if len(f.SourceErrors) > 0 {
		d.Add("sources", why.Unknown, "run `chancery mesh status`", "the server's view of the mesh may be stale: %s",
			strings.Join(f.SourceErrors, "; "))
	}
	if f.Scoped {
		d.markViewersCommands()
	}
	d.Conclude("The "+d.Subject, "is allowed, and the mesh has a path for it", "meets no known obstacle, but ")
	return CallReport{Report: d.Report, Decisions: d.decisions, Unchecked: d.unchecked()}
}

// markViewersCommands amends the advice that names a command which the server refuses to a scoped admin.
func (d *callDiagnosis) markViewersCommands() {
	for i, c := range d.Checks {
		for _, command := range []string{"`chancery policy explain", "`chancery mesh ", "`chancery naming "} {
			if strings.Contains(c.Fix, command) {
				d.Checks[i].Fix = c.Fix + " (ask a viewer or an admin: your scope cannot run that command)"
			}
		}
	}
}

// unchecked lists the possible causes of a failure that the server cannot see.
func (d *callDiagnosis) unchecked() []string {
	if d.facts.Outside != nil {
		return uncheckedOutside
	}
	all := []string{
		"whether the application listens; if the server's proxy logs the details via_upstream, the status is its own",
		"NetworkPolicies and the network between the pods",
	}
	if d.facts.Client.Proxy == callpath.Envoy {
		all = append(all, "whether the connection bypasses the client's proxy, because of an excluded port or a CNI "+
			"that balances services at the socket, as Cilium can without socketLB.hostNamespaceOnly=true; the proxy "+
			"then logs no line for "+d.service())
	}
	if e := d.facts.Client.Enforcer(); e == dataplane.None || e == dataplane.Linkerd || e == dataplane.Istio {
		v := enforcement.SecureNaming.Judge(e, 0, true)
		all = append(all, "the server's identity, because secure naming is "+v.Warning())
	}
	return all
}

// idOf returns a workload's SPIFFE ID.
func (d *callDiagnosis) idOf(w callpath.Workload) string {
	domain := ""
	if len(d.facts.TrustDomains) > 0 {
		domain = d.facts.TrustDomains[0]
	}
	return mesh.Client{Namespace: w.Namespace, ServiceAccount: w.Account}.ID(domain)
}

// checkClient describes the client's proxy, and reports whether further checks make sense.
func (d *callDiagnosis) checkClient() bool {
	switch client := d.facts.Client; {
	case client.Proxy == callpath.None && client.Enforcer() != dataplane.None:
		d.Add("client", why.Unknown, fixExplain, "the client has a proxy whose configuration the server does not know")
		return false
	case client.Enforcer() == dataplane.Istio:
		d.SPIFFEID = d.idOf(client)
		d.Add("client", why.Unknown, "", "the client has Istio's proxy, whose routing the server does not know")
	case client.Proxy == callpath.None:
		d.Add("client", why.Note, "", "it has no proxy, so it sends plaintext and has no identity")
	case client.Proxy == callpath.Linkerd:
		d.Add("client", why.Unknown, "", "the client has Linkerd's proxy, whose routing the server does not know")
	default:
		d.SPIFFEID = d.idOf(client)
		d.Add("client", why.OK, "", "it has %s, and the identity %s", client.Proxy, d.SPIFFEID)
	}
	return true
}

// checkCapture warns that Cilium may replace a Service's address before the client's proxy sees it.
func (d *callDiagnosis) checkCapture() {
	if d.facts.Cilium && d.facts.Client.Proxy != callpath.None {
		d.Add("capture", why.Unknown, "install Cilium with socketLB.hostNamespaceOnly=true",
			"Cilium runs on the client's node, and its settings are unknown. If it balances services at the socket, "+
				"the proxy sees a pod's address in place of the service's, so the service's TLS settings and "+
				"identities do not apply")
	}
}

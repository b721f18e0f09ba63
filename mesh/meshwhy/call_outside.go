package meshwhy

import (
	"cmp"
	"fmt"
	"net/netip"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/diagnose/why"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy"
)

// uncheckedOutside lists what the server cannot see of a call to a host outside the mesh.
var uncheckedOutside = []string{
	"whether the host resolves and answers, and the NetworkPolicies and firewalls on the way",
	"whether the client sends the host's name in HTTP or TLS, and whether its agent is new enough to recognize it",
	"whether a wildcard's host resolves into the cluster's networks, and whether an address is that of an open TCP host",
}

// service names what the client calls.
func (d *callDiagnosis) service() string {
	host := d.Ends.GetHost()
	service := d.Ends.GetService()
	switch {
	case service != "" && d.facts.Outside == nil && !d.facts.External:
		return d.Ends.GetServiceNamespace() + "/" + service
	case strings.Contains(host, ":"):
		return "[" + host + "]"
	}
	return cmp.Or(host, d.Ends.GetServiceNamespace()+"/"+service)
}

// checkOutside reports whether the call goes to a host outside the mesh, and then checks it.
func (d *callDiagnosis) checkOutside() bool {
	f := d.facts
	x := d.facts.Outside
	if x == nil && !f.Found && d.Ends.GetService() == "" {
		d.Add("egress", why.Unknown, "name the port, as in --to HOST:443",
			"the host is not in the mesh, and the server did not check it")
		return true
	} else if x == nil {
		return false
	}
	misses := ""
	if len(x.Misses) > 0 {
		misses = ". " + strings.Join(x.Misses, ". ")
	}
	closed := cmp.Or(x.WhyClosed, "mesh.passthrough is false")
	switch client := f.Client.Enforcer(); {
	case !client.HasAgent() && x.Passthrough:
		d.Add("egress", why.Note, "", "ServiceEntries open hosts only for Envoy proxies that have an agent")
	case !client.HasAgent():
		d.Add("egress", why.Unknown, "", "%s, but that is %s", closed,
			enforcement.Passthrough.Judge(client, 0, true).Warning())
	case x.Entry != "" && f.Port.TLS.Mode == mesh.Closed:
		d.Add("egress", why.Problem, "correct the object that `chancery mesh status` names",
			"ServiceEntry %s has the host, but a DestinationRule closes it: %s", x.Entry,
			strings.Join(f.Closures, "; "))
	case x.Entry != "":
		d.Add("egress", why.OK, "", "ServiceEntry %s opens it, and the proxy connects to %s", x.Entry,
			strings.Join(x.Endpoints, ", "))
		if x.Wildcard {
			d.Add("egress", why.Note, "", "the entry's host is a wildcard, so the proxy refuses the call if the name "+
				"resolves into a network of pods or Services; this check does not resolve it")
		}
		if mode := f.Port.TLS.Mode; mode != mesh.Disable {
			d.Add("tls", why.Note, "", "a DestinationRule makes the proxy start TLS, with the mode %s", mode)
		}
		if tls := f.Port.TLS; tls.HasFiles() {
			d.Add("tls", why.Unknown, "list a Secret in the pod's annotation chancery.dev/egress-secrets",
				"the proxy needs %s, and the server cannot see its files", cmp.Or(tls.CertFile, tls.CAFile))
		}
	case x.TLSOnly != "":
		d.Add("egress", why.Problem, "open the host with a ServiceEntry, or use TLS in the application",
			"the proxy refuses plaintext: a DestinationRule requires TLS for a host of %s, which no entry opens%s",
			x.TLSOnly, misses)
	case x.Passthrough && d.Ends.GetService() != "":
		d.Add("egress", why.Note, "", "the mesh has no service %s/%s, so the name is taken for a host outside it",
			d.Ends.GetServiceNamespace(), d.Ends.GetService())
		fallthrough
	case x.Passthrough:
		d.Add("egress", why.OK, "", "it is outside the mesh, and mesh.passthrough lets the connection leave%s", misses)
	default:
		if x.TakenBy != "" {
			misses = ". The host of ServiceEntry " + x.TakenBy + " gets the connection instead" + misses
		}
		d.Add("egress", why.Problem, d.howToOpen(), "%s, and no ServiceEntry opens it to the client%s", closed, misses)
	}
	return true
}

// howToOpen returns the steps that open a call to the outside.
func (d *callDiagnosis) howToOpen() string {
	var steps []string
	if d.facts.Outside.Unlisted {
		steps = append(steps, "add "+d.facts.Client.Namespace+" to mesh.egressNamespaces")
	}
	switch entry := d.entry(); {
	case entry == "":
		return "call a full DNS name, or the address of another host; no ServiceEntry can open this one"
	case len(d.facts.Outside.Misses) > 0:
		steps = append(steps, "check the entries that name the host, or apply: "+entry)
	default:
		steps = append(steps, "apply: "+entry)
	}
	return strings.Join(steps, ", and ")
}

// usualProtocols are those of the ports that are customary for HTTP and HTTPS.
var usualProtocols = map[uint32]string{80: "HTTP", 8000: "HTTP", 8080: "HTTP", 443: "TLS", 8443: "TLS"}

// entry returns a ServiceEntry that opens the call, as one line of YAML, or "" if none can.
func (d *callDiagnosis) entry() string {
	host := strings.TrimSuffix(strings.ToLower(d.Ends.GetHost()), ".")
	port := d.Ends.GetPort()
	protocol := cmp.Or(usualProtocols[port], "TCP")
	if d.Protocol == policy.TCP && protocol == "HTTP" {
		protocol = "TCP"
	}
	name := strings.Trim(strings.NewReplacer(".", "-", ":", "-").Replace(host), "-") + fmt.Sprint("-", port)
	// An entry opens an IP address through addresses, with a made-up host. It cannot open other addresses, such as
	// loopback ones, or an invalid name.
	target := fmt.Sprintf("hosts: [%q], resolution: DNS", host)
	if ip, _ := netip.ParseAddr(host); ip.IsGlobalUnicast() || (ip.Is4() && ip.IsLinkLocalUnicast()) {
		target = fmt.Sprintf("hosts: [%q], addresses: [%q]", name+".invalid", host)
	} else if ip.IsValid() || len(validation.IsDNS1123Subdomain(host)) > 0 {
		return ""
	}
	return fmt.Sprintf(`{apiVersion: networking.istio.io/v1, kind: ServiceEntry, metadata: {name: %q, namespace: %q}, `+
		`spec: {%s, exportTo: ["."], ports: [{number: %d, name: %s, protocol: %s}]}}`,
		name, d.facts.Client.Namespace, target, port, strings.ToLower(protocol), protocol)
}

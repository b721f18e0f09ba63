package why

import (
	"fmt"
	"net"
	"strconv"
	"strings"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/mesh/callpath"
)

// remoteEndpoints describes the endpoints in other clusters.
func (d *callDiagnosis) remoteEndpoints() string {
	var all []string
	for _, r := range d.f.Remote {
		all = append(all, fmt.Sprintf("%s in cluster %s, such as %s", text.Count(r.Count, "endpoint"), r.Cluster,
			net.JoinHostPort(r.Address, strconv.Itoa(int(r.Port)))))
	}
	return strings.Join(all, "; ")
}

// checkRemote says whether the client's proxy can use the endpoints of other clusters. usable counts its local ones.
func (d *callDiagnosis) checkRemote(usable int) {
	f := d.f
	offered := strings.Join(d.f.OfferedBy, ", ")
	switch {
	case len(f.Remote) > 0 && usable > 0:
		d.add("remote", OK, "", "if those fail, the client uses mesh mTLS to %s", d.remoteEndpoints())
	case len(f.Remote) > 0:
		d.add("policy", Unknown, fixExplain+" in that cluster",
			"the policies of the endpoints in other clusters were not evaluated")
	case offered == "" && f.Global:
		d.add("remote", Note, "", "the service is global, but no other cluster exports a ready endpoint with a proxy")
	case offered == "": // no other cluster has the service
	case !f.Global:
		d.add("remote", Note, "label the Service istio.io/global=true in the client's cluster",
			"the service is local here, so the client does not use its endpoints in %s", offered)
	case f.Client.Proxy == callpath.Ztunnel: // the remaining advice is about Envoy sidecars
	case f.Client.Proxy != callpath.Envoy:
		d.add("remote", Note, "inject a proxy into the client", "only an injected proxy uses the endpoints in %s", offered)
	default:
		d.add("remote", Note, "see the warnings of `chancery mesh status`",
			"the client uses no endpoint in %s: none has this port and address family, a DestinationRule replaces mesh "+
				"mTLS, or the Service is headless or node-local", offered)
	}
}

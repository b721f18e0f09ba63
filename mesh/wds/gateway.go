package wds

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/netip"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/labels"

	"github.com/chancery-project/chancery/api/istioworkload"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
)

// Gateways is the kind that describes waypoints and network gateways. The registry of a Server must have it.
var Gateways = &registry.Kind{
	Group: "gateway.networking.k8s.io", Kind: "Gateway", Resource: "gateways", Versions: []string{"v1", "v1beta1"},
	Parse: parseGateway,
	// Without a listener it is no waypoint, and connections that must pass it fail.
	Close: func(*registry.Object, []byte) any { return &gateway{} },
}

const (
	hbonePort     = 15008
	eastWestClass = "istio-east-west"
	ownClass      = "chancery-waypoint"

	labelWaypointFor  = "istio.io/waypoint-for"
	annotationBinding = "ambient.istio.io/waypoint-inbound-binding"
	annotationAccount = "gateway.istio.io/service-account"
)

// gateway is the Value of a Gateway. Only its HBONE listener matters.
type gateway struct {
	eastWest            bool   // a network gateway, and not a waypoint
	own                 bool   // a waypoint of Chancery's class, which an agent configures
	port                uint32 // 0 without an HBONE listener
	hostname            string
	address             netip.Addr
	services, workloads bool            // which traffic a waypoint is for, by istio.io/waypoint-for
	namespaces          labels.Selector // the other namespaces that may use a waypoint; nil for none
	binding             *binding
}

// binding is how ztunnel hands connections to a waypoint that it captures.
type binding struct {
	protocol istioworkload.ApplicationTunnel_Protocol
	port     uint32
}

func problem(field, format string, args ...any) []policy.Problem {
	return []policy.Problem{{Field: field, Message: fmt.Sprintf(format, args...)}}
}

// parseGateway is the Parse function of Gateways. It uses the first HBONE or PROXY listener, and the first hostname and
// IP address in the status, or else in the spec.
func parseGateway(o *registry.Object, data []byte) (any, []policy.Problem) {
	type address struct{ Type, Value string }
	var in struct {
		Spec struct {
			GatewayClassName string
			Addresses        []address
			Listeners        []struct {
				Protocol      string
				Port          uint16
				AllowedRoutes struct {
					Namespaces struct {
						From     string
						Selector *Selector
					}
				}
			}
		}
		Status struct{ Addresses []address }
	}
	if err := json.Unmarshal(data, &in); err != nil {
		return nil, registry.Problems(err)
	}
	g := &gateway{eastWest: in.Spec.GatewayClassName == eastWestClass, own: in.Spec.GatewayClassName == ownClass}
	for i, l := range in.Spec.Listeners {
		if g.port != 0 || (l.Protocol != "HBONE" && l.Protocol != "istio.io/PROXY") {
			continue
		}
		g.port = hbonePort
		if l.Protocol == "HBONE" {
			g.port = cmp.Or(uint32(l.Port), hbonePort)
		} else {
			g.binding = &binding{istioworkload.ApplicationTunnel_PROXY, uint32(l.Port)}
		}
		var err error
		if allowed := l.AllowedRoutes.Namespaces; allowed.From == "All" {
			g.namespaces = labels.Everything()
		} else if allowed.From == "Selector" && allowed.Selector != nil {
			g.namespaces, err = allowed.Selector.compile()
		}
		if err != nil {
			return nil, problem(fmt.Sprintf("spec.listeners[%d].allowedRoutes.namespaces.selector", i), "%.200s", err)
		}
	}
	if g.port == 0 {
		return g, nil
	}
	field := "status.addresses"
	addresses := in.Status.Addresses
	if len(addresses) == 0 {
		field = "spec.addresses"
		addresses = in.Spec.Addresses
	}
	for i, a := range addresses {
		switch ip, err := netip.ParseAddr(a.Value); {
		case a.Type == "Hostname":
			g.hostname = cmp.Or(g.hostname, a.Value)
		case cmp.Or(a.Type, "IPAddress") != "IPAddress": // other types of address are ignored
		case err != nil:
			return nil, problem(fmt.Sprintf("%s[%d].value", field, i), "invalid IP address %.80q", a.Value)
		case !g.address.IsValid():
			g.address = ip.Unmap()
		}
	}
	return g, g.parseMetadata(o)
}

// parseMetadata reads the label istio.io/waypoint-for and the annotation for the binding, such as "PROXY/15088".
func (g *gateway) parseMetadata(o *registry.Object) []policy.Problem {
	switch kind := cmp.Or(o.Labels[labelWaypointFor], "service"); kind {
	case "service", "workload", "all", "none":
		g.services = kind == "service" || kind == "all"
		g.workloads = kind == "workload" || kind == "all"
	default:
		return problem("metadata.labels["+labelWaypointFor+"]", "%.40q is not service, workload, all or none", kind)
	}
	if text := o.Annotations[annotationBinding]; text != "" {
		name, digits, hasPort := strings.Cut(text, "/")
		protocol, known := istioworkload.ApplicationTunnel_Protocol_value[name]
		port, err := strconv.ParseUint(digits, 10, 16)
		if !known || (hasPort && err != nil) {
			return problem("metadata.annotations["+annotationBinding+"]",
				"%.40q is not PROXY[/PORT] or NONE[/PORT]", text)
		}
		g.binding = &binding{istioworkload.ApplicationTunnel_Protocol(protocol), uint32(port)}
	}
	return nil
}

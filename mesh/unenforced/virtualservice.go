package unenforced

import (
	"bytes"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/mesh/registry"
)

const virtualService = "VirtualService"

// meshGateway stands for all sidecars in a VirtualService's gateways.
const meshGateway = "mesh"

type virtualRoute struct {
	Match []struct {
		Port uint32 `json:"port"`
	} `json:"match"`
	Route []struct {
		Destination virtualDestination `json:"destination"`
	} `json:"route"`
}

type virtualDestination struct {
	Host string `json:"host"`
	Port struct {
		Number uint32 `json:"number"`
	} `json:"port"`
}

// protectedHost returns an outside host that a VirtualService would lead to TLS or to an egress gateway, or "". Other
// routes only steer traffic, so ignoring them removes no protection.
func protectedHost(d yamldoc.Document) string {
	var in struct {
		Spec struct {
			Hosts    []string       `json:"hosts"`
			Gateways []string       `json:"gateways"`
			HTTP     []virtualRoute `json:"http"`
			TLS      []virtualRoute `json:"tls"`
			TCP      []virtualRoute `json:"tcp"`
		} `json:"spec"`
	}
	if registry.Typed(d).Kind != virtualService || d.DecodePart(&in) != nil {
		return ""
	}
	spec := &in.Spec
	host := slices.IndexFunc(spec.Hosts, isOutside)
	forSidecars := len(spec.Gateways) == 0 || slices.Contains(spec.Gateways, meshGateway)
	if host < 0 || !forSidecars {
		return ""
	}
	var toService, toOutside, protects bool
	for i, r := range slices.Concat(spec.HTTP, spec.TLS, spec.TCP) {
		isHTTP := i < len(spec.HTTP)
		for _, to := range r.Route {
			outside := isOutside(to.Destination.Host)
			toOutside = toOutside || outside
			toService = toService || !outside
			namesEgress := !outside && strings.Contains(to.Destination.Host, "egress")
			protects = protects || namesEgress || (outside && r.changesPort(to.Destination.Port.Number, isHTTP))
		}
	}
	// An egress gateway takes two routes: from the sidecars to its Service, and from itself to the host.
	viaGateway := len(spec.Gateways) > 1 && toService && toOutside
	if protects || viaGateway {
		return spec.Hosts[host]
	}
	return ""
}

// changesPort reports whether a route with the destination port to may lead to a port that the client did not dial,
// such as from 80 to 443. A DestinationRule can start TLS on that port. A route that matches any port counts only if it
// sends HTTP to 443.
func (r virtualRoute) changesPort(to uint32, isHTTP bool) bool {
	anyPort := len(r.Match) == 0
	for _, m := range r.Match {
		if to != 0 && m.Port != 0 && m.Port != to {
			return true
		}
		anyPort = anyPort || m.Port == 0
	}
	return anyPort && isHTTP && to == 443
}

// routesByClaims reports whether a VirtualService matches on the claims of a token, and so decides who reaches a route.
func routesByClaims(d yamldoc.Document) bool {
	return bytes.Contains(d.JSON, []byte(`"@request.auth.claims`))
}

// isOutside reports whether a host, which may have a wildcard, is a full DNS name and not a Service's.
func isOutside(host string) bool {
	return registry.IsEntryHost(strings.Replace(strings.ToLower(host), "*", "x", 1))
}

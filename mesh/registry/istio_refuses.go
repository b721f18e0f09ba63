package registry

import (
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/policy"
)

// The values that Istio knows for the fields of a ServiceEntry. It ignores the case of a protocol.
var (
	istioLocations   = []string{"", "MESH_EXTERNAL", "MESH_INTERNAL"}
	istioResolutions = []string{"", "NONE", "STATIC", "DNS", "DNS_ROUND_ROBIN", "DYNAMIC_DNS"}
	istioProtocols   = []string{
		"", "HTTP", "HTTPS", "HTTP2", "HTTP_PROXY", "GRPC", "GRPC-WEB", "TCP", "TLS", "UDP", "MONGO", "MYSQL", "REDIS",
		"HBONE", "DOUBLEHBONE",
	}
)

// IstioRefuses returns the mistakes in a ServiceEntry for which Istio's CRD or webhook would refuse it. Unknown fields
// count only if the client asks for strict validation, as kubectl does. Otherwise an API server drops them.
func IstioRefuses(data []byte, strict bool) (all []policy.Problem) {
	refuseIf := func(invalid bool, field, format string, args ...any) {
		if invalid {
			all = append(all, policy.Problem{Field: "spec" + field, Message: fmt.Sprintf(format, args...)})
		}
	}
	var entry struct {
		Spec jsontext.Value `json:"spec"`
	}
	var spec serviceEntrySpec
	err := json.Unmarshal(data, &entry)
	if err == nil && entry.Spec != nil {
		err = json.Unmarshal(entry.Spec, &spec, json.RejectUnknownMembers(strict))
	}
	if e, ok := errors.AsType[*json.SemanticError](err); ok {
		return []policy.Problem{{Field: yamldoc.FieldPath("/spec" + e.JSONPointer), Message: causeOf(err)}}
	}
	refuseIf(len(spec.Hosts) == 0, ".hosts", "is missing")
	refuseIf(!slices.Contains(istioLocations, spec.Location), ".location", "%.40q is unknown", spec.Location)
	refuseIf(!slices.Contains(istioResolutions, spec.Resolution), ".resolution", "%.40q is unknown", spec.Resolution)
	refuseIf(cmp.Or(spec.Resolution, "NONE") == "NONE" && len(spec.Endpoints) > 0, ".resolution",
		"must be STATIC or DNS with endpoints")
	for _, a := range spec.Addresses {
		_, notAddress := netip.ParseAddr(a)
		_, notNetwork := netip.ParsePrefix(a)
		refuseIf(notAddress != nil && notNetwork != nil, ".addresses", "%.80q is no address or subnet", a)
	}
	for _, to := range spec.ExportTo {
		known := to == "." || to == "*" || to == "~" || len(validation.IsDNS1123Label(strings.ToLower(to))) == 0
		refuseIf(!known, ".exportTo", "%.80q is not a namespace", to)
	}
	seen := map[uint16]bool{0: true} // a port without a number is reported like a repeated one
	for _, p := range spec.Ports {
		refuseIf(seen[p.Number], ".ports.number", "%d is missing or repeated", p.Number)
		refuseIf(!slices.Contains(istioProtocols, strings.ToUpper(p.Protocol)), ".ports.protocol", "%.40q is unknown",
			p.Protocol)
		seen[p.Number] = true
	}
	return all
}

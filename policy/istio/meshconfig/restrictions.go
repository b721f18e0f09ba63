package meshconfig

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/policy"
)

// applied has the settings that take effect, each with the value that applies without one.
var applied = map[string]string{
	"rootNamespace": DefaultRootNamespace, "trustDomain": DefaultTrustDomain, "trustDomainAliases": "[]",
	"extensionProviders": "[]", "pathNormalization": "BASE", "pathNormalization.normalization": "BASE",
	"meshMTLS": "TLSV1_2", "meshMTLS.minProtocolVersion": "TLSV1_2", "meshMTLS.cipherSuites": "AES-GCM",
}

// RegistryOnlyOff is the only reason why an outboundTrafficPolicy is not enforced. Read always reports that problem; a
// caller that does enforce the setting removes it.
const RegistryOnlyOff = "mesh.enforceRegistryOnly is false, or the server has no group mesh"

// unimplemented has the other settings that can restrict traffic, each with what applies instead.
var unimplemented = map[string]string{
	"outboundTrafficPolicy":            RegistryOnlyOff,
	"inboundTrafficPolicy":             "proxies connect to the address that the client dialed",
	"tlsDefaults":                      "TLS to and from outside the mesh has Envoy's defaults",
	"meshMTLS.ecdhCurves":              "proxies use Envoy's default curves",
	"discoverySelectors":               "proxies can reach the Services of all namespaces",
	"defaultServiceExportTo":           "proxies can reach the Services of all namespaces",
	"defaultDestinationRuleExportTo":   "a DestinationRule without exportTo applies to all namespaces",
	"serviceEntryVisibility":           "mesh.egressNamespaces and exportTo decide which clients an entry serves",
	"defaultConfig.connectionSettings": "proxies have Chancery's limits and path handling",
	"serviceSettings":                  "only global Services are reached in other clusters",
	"serviceScopeConfigs":              "set mesh.ztunnel.serviceScopeConfigs",
	"defaultConfig.gatewayTopology":    "a gateway's labels describe its clients (docs/traffic/gateways.md#ingress)",
	"defaultConfig.proxyHeaders":       "proxies pass headers on as they are",
}

// review adds to c.Unenforced why a setting, or one directly below it, does not apply as written. It also reads
// meshMTLS into c.TLS. path is like "meshMTLS" or "meshMTLS.ecdhCurves". It returns false if the setting does not
// affect policies.
func (c *Config) review(path string, value jsontext.Value) (relevant bool) {
	report := func(format string, args ...any) {
		c.Unenforced = append(c.Unenforced, policy.Problem{Field: path, Message: fmt.Sprintf(format, args...)})
	}
	var members map[string]jsontext.Value
	_ = json.Unmarshal(value, &members) // other values have none
	blank := value.Kind() == 'n'
	group, _, nested := strings.Cut(path, ".")
	switch mode := string(members["mode"]); {
	case applied[path] != "" && blank:
		report("has no value, so %s applies", applied[path])
	case path == "meshMTLS":
		err := yamldoc.Document{JSON: value}.DecodePart(&c.TLS)
		if err == nil {
			err = c.TLS.Check()
		}
		if err != nil {
			c.TLS = policy.MeshTLS{MinProtocolVersion: "TLSV1_3"}
			report("is invalid, so only TLS 1.3 is allowed: %v", err)
		}
	case applied[path] != "": // it applies as written
	// These values restrict nothing, so nothing is lost by ignoring them.
	case mode == `"ALLOW_ANY"` || mode == `"PASSTHROUGH"` || string(value) == "[]" || string(value) == `["*"]`:
		return false
	case unimplemented[path] != "":
		report("is not enforced: %s", unimplemented[path])
		return true
	case (nested && applied[group] != "") || misspelled(path):
		report("is unknown, and has no effect; check its spelling")
		return true
	}
	relevant = applied[path] != ""
	for _, name := range slices.Sorted(maps.Keys(members)) {
		if !nested && c.review(path+"."+name, members[name]) {
			relevant = true
		}
	}
	return relevant
}

// misspelled reports whether a path differs from a relevant one only in case or underscores.
func misspelled(path string) bool {
	all := slices.AppendSeq(slices.Collect(maps.Keys(applied)), maps.Keys(unimplemented))
	return slices.ContainsFunc(all, func(known string) bool {
		return strings.EqualFold(known, strings.ReplaceAll(path, "_", ""))
	})
}

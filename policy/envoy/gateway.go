package envoy

import (
	"fmt"
	"slices"
	"strings"

	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	// These register the types that the JSON names.
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/http/early_header_mutation/header_mutation/v3"

	"github.com/chancery-project/chancery/policy/gateway"
)

// This file adapts Envoy's HTTP connection manager to a gateway, whose clients are not trusted to spell a request in
// the usual way, nor to say who they are.

// The headers by which proxies describe a request's origin, or replace its path. Some servers read _ as -.
var (
	// clientHeaders are always removed: only X-Forwarded-For is known to come from the trusted proxies.
	clientHeaders = []string{
		`forwarded|x[-_]real[-_]ip|(x|true|x[-_]cluster)[-_]client[-_]ip`,
		`x[-_](original|rewrite)[-_]ur[il]|x(-forwarded_|_forwarded).*`,
	}
	// proxyHeaders are removed if no proxy is trusted.
	proxyHeaders = []string{`x-(original-)?forwarded.*|x-scheme`, `(cf[-_]connecting|fastly[-_]client)[-_]ip`}
)

const (
	// The constants here are parts of a connection manager in JSON, which AdaptToGateway fills in. edgeTemplate takes
	// the number of trusted proxies, the header mutations (edgeTrim, edgeRemove) and the RBAC policies (refuse*).
	edgeTypes = "type.googleapis.com/envoy.extensions."

	edgeTemplate = `{
  "useRemoteAddress": true, "xffNumTrustedHops": %d, "stripTrailingHostDot": true,
  "routeConfig": {"requestHeadersToAdd": [{"appendAction": "OVERWRITE_IF_EXISTS_OR_ADD",
    "header": {"key": "x-real-ip", "value": "%%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%%"}}]},
  "earlyHeaderMutationExtensions": [{"name": "gateway", "typedConfig": {
    "@type": "` + edgeTypes + `http.early_header_mutation.header_mutation.v3.HeaderMutation", "mutations": [%s]}}],
  "httpFilters": [{"name": "chancery.gateway", "typedConfig": {
    "@type": "` + edgeTypes + `filters.http.rbac.v3.RBAC", "rulesStatPrefix": "gateway_",
    "rules": {"action": "DENY", "policies": {%s}}}}]}`

	edgeRemove = `{"removeOnMatch": {"keyMatcher": {"safeRegex": {"regex": %q}}}}`
	// edgeTrim cuts X-Forwarded-For down to its trusted entries, and takes the port off the first. It leaves a header that
	// is too short as it is.
	edgeTrim = `{"append": {"appendAction": "OVERWRITE_IF_EXISTS", "header": {"key": "x-forwarded-for", "value": %q}}}`
	// forwardedEntry is printable ASCII without a comma. [^,] would exceed Envoy's limit on the size of an expression.
	forwardedEntry = `[ -+\--~]*`
	// trustedEntries is the value for edgeTrim, and takes the number of trusted proxies minus one. With two proxies, it
	// turns "1.1.1.1, 2.2.2.2:80, 3.3.3.3" into "2.2.2.2, 3.3.3.3".
	trustedEntries = `%%CEL(re.extract(request.headers['x-forwarded-for'], ` +
		`r'(?:^|,) *(?:` + gateway.AddressWithPort + `|(` + forwardedEntry + `?)) *((?:,` + forwardedEntry + `){%d})$', r'\1\2\3\4'))%%`

	refuseHost = `"invalid-host": {"principals": [{"any": true}], "permissions": [
  {"header": {"name": ":authority", "invertMatch": true, "stringMatch": {"safeRegex": {"regex": %q}}}}]}`
	refusePath = `%q: {"principals": [{"any": true}], "permissions": [
  {"urlPath": {"path": {"safeRegex": {"regex": %q}}}}]}`
	// refuseAddress denies a request whose X-Forwarded-For has no address in the trusted place. Envoy has appended its
	// peer by now, so a comma shows that the request came with the header. An address from the header has no port, so
	// the condition source.port != 0 shows that Envoy has taken its peer's instead.
	refuseAddress = `"unreadable-forwarded-for": {"principals": [{"any": true}], "permissions": [
  {"header": {"name": "x-forwarded-for", "stringMatch": {"contains": ","}}}],
  "condition": {"callExpr": {"function": "_!=_", "args": [
    {"selectExpr": {"operand": {"identExpr": {"name": "source"}}, "field": "port"}}, {"constExpr": {"int64Value": 0}}]}}}`
)

// AdaptToGateway changes a complete connection manager, if the workload is a gateway. The caller sets the path
// normalization.
func AdaptToGateway(m *hcmv3.HttpConnectionManager, e gateway.Edge) {
	if !e.Gateway {
		return
	}
	removed := clientHeaders
	refusals := []string{fmt.Sprintf(refuseHost, gateway.ValidHost)}
	var mutations []string
	if e.Proxies == 0 {
		removed = slices.Concat(removed, proxyHeaders)
	} else {
		mutations = append(mutations, fmt.Sprintf(edgeTrim, fmt.Sprintf(trustedEntries, e.Proxies-1)))
		refusals = append(refusals, refuseAddress)
	}
	for _, names := range removed {
		mutations = append(mutations, fmt.Sprintf(edgeRemove, names))
	}
	if e.StrictPaths {
		refusals = append(refusals, fmt.Sprintf(refusePath, "ambiguous-path", gateway.AmbiguousPath))
		refusals = append(refusals, fmt.Sprintf(refusePath, "hidden-dot-segment", gateway.HiddenDotSegment))
	}
	added := new(hcmv3.HttpConnectionManager)
	text := fmt.Appendf(nil, edgeTemplate, e.Proxies, strings.Join(mutations, ","), strings.Join(refusals, ","))
	if err := protojson.Unmarshal(text, added); err != nil {
		panic(err) // the text consists of constants and a number
	}
	m.HttpFilters = slices.Concat(added.HttpFilters, m.HttpFilters)
	for _, upgrade := range m.UpgradeConfigs {
		if upgrade.Filters != nil {
			upgrade.Filters = slices.Concat(added.HttpFilters, upgrade.Filters)
		}
	}
	added.HttpFilters = nil
	m.XffNumTrustedHops = 0                                                        // merging would keep it
	m.EarlyHeaderMutationExtensions = slices.Clip(m.EarlyHeaderMutationExtensions) // it may be shared
	proto.Merge(m, added)
}

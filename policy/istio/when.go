package istio

import (
	"strings"

	"github.com/chancery-project/chancery/policy"
)

// conditions are the keys of "when" without a name in brackets.
var conditions = map[string]field{
	"source.ip":              {field: policy.FieldSourceIP, values: networks},
	"remote.ip":              {field: policy.FieldRemoteIP, values: networks},
	"source.namespace":       {field: policy.FieldNamespace, values: namePatterns},
	"source.serviceAccount":  {field: policy.FieldServiceAccount, values: accounts},
	"source.principal":       {field: policy.FieldPrincipal, values: patterns},
	"source.trustDomain":     {field: policy.FieldTrustDomain, values: namePatterns},
	"request.auth.principal": {field: policy.FieldRequestPrincipal, values: patterns},
	"request.auth.audiences": {field: policy.FieldAudience, values: patterns},
	"request.auth.presenter": {field: policy.FieldPresenter, values: patterns},
	"destination.ip":         {field: policy.FieldDestinationIP, values: networks},
	"destination.port":       {field: policy.FieldPort, values: ports},
	"connection.sni":         {field: policy.FieldSNI, values: patterns},
}

// The prefixes of the keys that have a name in brackets.
const (
	keyHeader   = "request.headers"
	keyClaims   = "request.auth.claims"
	keyMetadata = "experimental.envoy.filters."
)

// gone maps the keys of Istio's removed API to their replacements.
var gone = map[string]string{
	"destination.namespace": "use the policy's own namespace instead",
	"destination.labels":    "use the policy's selector instead",
	"destination.name":      "it belongs to a removed API",
	"destination.user":      "it belongs to a removed API",
}

// condition parses one entry of when. It returns false if the key is missing or invalid.
func condition(n node, h head) (policy.Match, bool) {
	n.known("key", "values", "notValues")
	key, _ := n.text("key")
	if key == "" {
		n.r.fail(n.place("key"), "is missing; it should be an attribute, such as source.ip")
		return policy.Match{}, false
	}
	f, names, ok := keyOf(n, key)
	if !ok {
		return policy.Match{}, false
	}
	m := policy.Match{Field: f.field, Key: names, Values: f.values(n, "values", h), Not: f.values(n, "notValues", h), At: n.at}
	if n.empty("values") && n.empty("notValues") {
		n.r.fail(n.at, "has neither values nor notValues; it should have one of them")
	}
	return m, true
}

// keyOf returns the field that a condition's key tests, and the names for policy.Match.Key, such as a header's.
func keyOf(n node, key string) (f field, names []string, ok bool) {
	if f, ok := conditions[key]; ok {
		return f, nil, true
	}
	base, rest, _ := strings.Cut(key, "[")
	at := n.place("key")
	if why, ok := gone[base]; ok {
		n.r.fail(at, "%q is not supported: %s", clip(key), why)
		return field{}, nil, false
	}
	bracketed := strings.HasSuffix(rest, "]") && len(rest) > 1
	name := strings.TrimSuffix(rest, "]")
	switch {
	case base == keyHeader && bracketed:
		return headerKey(n, name)
	case base == keyClaims && bracketed:
		names, ok := claimPath(name)
		if !ok {
			n.r.fail(at, "%q should be request.auth.claims[NAME], or request.auth.claims[NAME][NAME] for a nested claim",
				clip(key))
		}
		return field{field: policy.FieldClaim, values: patterns}, names, ok
	case strings.HasPrefix(base, keyMetadata) && len(base) > len(keyMetadata) && bracketed:
		return field{field: policy.FieldMetadata, values: metadata}, []string{strings.TrimPrefix(base, "experimental."), name}, true
	case strings.HasPrefix(key, keyHeader), strings.HasPrefix(key, keyClaims), strings.HasPrefix(key, keyMetadata):
		n.r.fail(at, "%q should have a name in brackets, such as request.headers[X-Name]", clip(key))
	default:
		n.r.fail(at, "unknown attribute %q; known attributes are request.headers[NAME], request.auth.principal, "+
			".audiences, .presenter, .claims[NAME], source.ip, .namespace, .principal, .serviceAccount and "+
			".trustDomain, remote.ip, destination.ip and .port, connection.sni, and "+
			"experimental.envoy.filters.FILTER[KEY]", clip(key))
	}
	return field{}, nil, false
}

// headerKey rejects header names that Envoy does not accept. Names are case-insensitive.
func headerKey(n node, name string) (field, []string, bool) {
	if !isHeader(strings.TrimPrefix(name, ":")) {
		n.r.fail(n.place("key"), "invalid header name %q", clip(name))
		return field{}, nil, false
	}
	return field{field: policy.FieldHeader, values: patterns}, []string{strings.ToLower(name)}, true
}

// isHeader says whether a name is a token of RFC 9110.
func isHeader(name string) bool {
	invalid := func(c rune) bool { return c <= ' ' || c >= 0x7f || strings.ContainsRune(`()<>@,:;\"/[]?={}`, c) }
	return name != "" && len(name) <= 256 && !strings.ContainsFunc(name, invalid)
}

// claimPath splits the text between a key's outer brackets: "a][b" is the claim b within a. As in Istio, other brackets
// are part of a name.
func claimPath(s string) ([]string, bool) {
	names := strings.Split(s, "][")
	for _, name := range names {
		if name == "" {
			return nil, false
		}
		if strings.ContainsAny(name, "[]") {
			return []string{s}, true
		}
	}
	return names, true
}

// metadata rejects [VALUE], which in Istio matches a list entry. Metadata values are strings here.
func metadata(n node, field string, h head) []policy.Value {
	list, _ := n.fields[field].([]any)
	for i, v := range list {
		if s, ok := v.(string); ok && strings.HasPrefix(s, "[") && strings.HasSuffix(s, "]") {
			n.r.fail(n.item(field, i),
				"%q matches a list entry, which is not supported for filter metadata; it should be a string", clip(s))
		}
	}
	return patterns(n, field, h)
}

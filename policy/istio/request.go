package istio

import (
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

const (
	maxURI         = 2048
	maxSpaceClaims = 64
	maxJWKS        = 1 << 20
)

// request parses the spec of a RequestAuthentication.
func request(spec node, h head) *policy.RequestAuthentication {
	spec.known("selector", "targetRef", "targetRefs", "jwtRules")
	h.noDryRun(spec.r, "a "+KindRequest)
	q := &policy.RequestAuthentication{Ref: h.ref, Created: h.created, Target: target(spec, h, true)}
	q.Rules = collect.Map(spec.objects("jwtRules", maxList), jwtRule)
	return q
}

// jwtRule parses one entry of spec.jwtRules.
func jwtRule(n node) policy.JWTRule {
	n.known("issuer", "audiences", "jwksUri", "jwks_uri", "jwks", "fromHeaders", "fromParams", "fromCookies",
		"outputPayloadToHeader", "outputClaimToHeaders", "forwardOriginalToken", "timeout", "spaceDelimitedClaims",
		"presence")
	out := policy.JWTRule{
		At: n.at, Audiences: n.texts("audiences", maxList), FromParams: n.texts("fromParams", maxList),
		FromCookies: n.texts("fromCookies", maxList), ForwardOriginalToken: n.flag("forwardOriginalToken"),
		SpaceDelimitedClaims: n.texts("spaceDelimitedClaims", maxSpaceClaims),
	}
	out.Issuer = n.filled("issuer")
	out.OutputPayloadToHeader, _ = n.text("outputPayloadToHeader")
	if s := out.OutputPayloadToHeader; s != "" && !isHeader(s) {
		n.r.fail(n.place("outputPayloadToHeader"), "invalid header name %q", clip(s))
	}
	keys(n, &out)
	checkIssuer(n, &out)
	for _, h := range n.objects("fromHeaders", maxList) {
		h.known("name", "prefix")
		name := h.required("name")
		if name != "" && !isHeader(name) {
			n.r.fail(h.place("name"), "invalid header name %q", clip(name))
		}
		prefix, _ := h.text("prefix")
		if strings.ContainsAny(prefix, "\x00\r\n") {
			n.r.fail(h.place("prefix"), "%q contains a line break, which is not allowed in a header",
				clip(prefix)) // Envoy would reject the whole filter
		}
		out.FromHeaders = append(out.FromHeaders, policy.JWTHeader{Name: name, Prefix: prefix})
	}
	for _, c := range n.objects("outputClaimToHeaders", maxList) {
		c.known("header", "claim")
		to := policy.ClaimToHeader{Header: c.required("header"), Claim: c.required("claim")}
		if to.Header != "" && !headerName.MatchString(to.Header) {
			n.r.fail(c.place("header"), "invalid header name %q; use letters, digits, - and _", clip(to.Header))
		}
		out.OutputClaimToHeaders = append(out.OutputClaimToHeaders, to)
	}
	out.Required = n.choice("presence", "OPTIONAL", "REQUIRED") == "REQUIRED"
	out.Timeout = timeout(n)
	return out
}

// checkIssuer validates a rule's issuer. Istio accepts a rule without one if it has jwksUri.
func checkIssuer(n node, rule *policy.JWTRule) {
	switch {
	case rule.Issuer == "" && rule.JWKSURI == "":
		n.r.fail(n.at, "has neither issuer nor jwksUri; it should have an issuer")
	case rule.Issuer == "":
		n.r.warn(n.at, "has no issuer: any token that the keys verify is accepted, whatever its issuer")
	case rule.JWKSURI == "" && rule.JWKS == "":
		if u, err := url.Parse(rule.Issuer); err == nil && u.Scheme == "http" {
			n.r.warn(n.place("issuer"), "%q is not an https URL: its keys are discovered only with "+
				"policy.jwks.allowHTTP, and otherwise all its tokens are rejected", clip(rule.Issuer))
		} else if err != nil || u.Scheme != "https" || u.Hostname() == "" {
			n.r.warn(n.place("issuer"),
				"%q is not an https URL for key discovery, and neither jwks nor jwksUri is set: all its tokens are "+
					"rejected", clip(rule.Issuer))
		}
	}
}

var headerName = regexp.MustCompile(`^[-_A-Za-z0-9]+$`)

// filled reads a string that must not be empty if it is present.
func (n node) filled(field string) string {
	s, ok := n.text(field)
	if ok && s == "" {
		n.r.fail(n.place(field), "is empty; set a value or remove it")
	}
	return s
}

// required reads a string that must be present and not empty.
func (n node) required(field string) string {
	if !n.has(field) {
		n.r.fail(n.place(field), "is missing")
	}
	return n.filled(field)
}

// keys reads a rule's inline keys or their URL. Istio's CRD accepts jwks_uri as another spelling of jwksUri.
func keys(n node, out *policy.JWTRule) {
	given := collect.Count([]string{"jwksUri", "jwks_uri", "jwks"}, n.has)
	if given > 1 {
		n.r.fail(n.at, "only one of jwks and jwksUri can be set")
	}
	for _, f := range []string{"jwksUri", "jwks_uri"} {
		s := n.filled(f)
		if s == "" {
			continue
		}
		out.JWKSURI = s
		u, err := url.Parse(s)
		switch {
		case len(s) > maxURI:
			n.r.fail(n.place(f), "has %d bytes; at most %d are allowed", len(s), maxURI)
		case err == nil && u.User != nil, err != nil && strings.Contains(s, "@"): // do not quote a password
			n.r.fail(n.place(f), "must not contain a user name or password")
		case err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Hostname() == "" || !portInRange(u.Port()):
			n.r.fail(n.place(f), "invalid key set URL %q; it should be like https://issuer.example/jwks.json", clip(s))
		case u.Scheme == "http":
			n.r.warn(n.place(f),
				"uses http, so an attacker on the network path can substitute keys; use https. Servers fetch it only "+
					"if their config allows http")
		}
	}
	out.JWKS, _ = n.text("jwks")
	if out.JWKS != "" {
		out.JWKS = keySet(n, out.JWKS)
	}
}

func portInRange(s string) bool {
	p, err := strconv.ParseUint(s, 10, 16)
	return s == "" || (err == nil && p > 0)
}

func timeout(n node) time.Duration {
	s, ok := n.text("timeout")
	if !ok {
		return 0
	}
	d, err := time.ParseDuration(s)
	if err != nil || d < time.Millisecond || d%time.Millisecond != 0 {
		n.r.fail(n.place("timeout"), "invalid duration %q; it should be at least 1ms, in whole milliseconds, such as 5s",
			clip(s))
	}
	return d
}

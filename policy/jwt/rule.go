package jwt

import (
	"encoding/hex"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/policy"
)

// skew is how far clocks may differ.
const skew = 60 * time.Second

const otherIssuer = "no rule accepts tokens from its issuer in that location"

const noKeys = "its issuer's keys are not available"

// rule is one issuer's compiled rule.
type rule struct {
	policy.PlacedRule
	headers   []policy.JWTHeader // in lower case, in the order in which they are looked at
	params    []string
	cookies   []string
	audiences map[string]bool
	sanitize  []string // headers that only a verified token sets
	spaced    []string // the claims that hold space-separated lists
	keys      *KeySet
	why       string // why keys is nil
}

func newRule(j policy.PlacedRule) *rule {
	r := &rule{PlacedRule: j, audiences: map[string]bool{}, spaced: append([]string{"permission", "scope"}, j.SpaceDelimitedClaims...)}
	for _, h := range j.FromHeaders {
		r.headers = append(r.headers, policy.JWTHeader{Name: strings.ToLower(h.Name), Prefix: h.Prefix})
	}
	r.params = sorted(j.FromParams)
	r.cookies = sorted(j.FromCookies)
	if len(r.headers)+len(r.params)+len(r.cookies) == 0 {
		r.headers = []policy.JWTHeader{{Name: "authorization", Prefix: "Bearer "}}
		r.params = []string{"access_token"}
	}
	// Envoy keys its locations by the concatenated name and prefix.
	slices.SortStableFunc(r.headers, func(a, b policy.JWTHeader) int { return strings.Compare(a.Name+a.Prefix, b.Name+b.Prefix) })
	r.headers = slices.CompactFunc(r.headers, func(a, b policy.JWTHeader) bool { return a.Name+a.Prefix == b.Name+b.Prefix })
	for _, a := range j.Audiences {
		r.audiences[audience(a)] = true
	}
	if j.OutputPayloadToHeader != "" {
		r.sanitize = append(r.sanitize, j.OutputPayloadToHeader)
	}
	for _, c := range j.OutputClaimToHeaders {
		r.sanitize = append(r.sanitize, c.Header)
	}
	if j.JWKS == "" {
		r.why = noKeys
	} else if keys, err := ParseKeys(j.JWKS); err != nil {
		r.why = "its issuer's keys cannot be parsed: " + err.Error()
	} else {
		r.keys = keys
	}
	return r
}

func sorted(names []string) []string { return slices.Compact(slices.Sorted(slices.Values(names))) }

// audience normalizes an audience as Envoy's filter does: "https://a.example/" becomes "a.example".
func audience(a string) string {
	if rest, ok := strings.CutPrefix(a, "http://"); ok {
		a = rest
	} else if rest, ok := strings.CutPrefix(a, "https://"); ok {
		a = rest
	}
	return strings.TrimSuffix(a, "/")
}

// verify checks a token against the rule.
func (r *rule) verify(t *token, now time.Time) *bad {
	if !r.Accepts(t.issuer) {
		return unauthorized(otherIssuer)
	}
	at := uint64(max(0, now.Unix()))
	leeway := uint64(skew / time.Second)
	if at+leeway < t.notBefore {
		return unauthorized("it is not valid yet")
	}
	if t.expires != 0 && at > t.expires && at-t.expires > leeway {
		return unauthorized("it has expired")
	}
	if len(r.audiences) > 0 && !slices.ContainsFunc(t.audiences, func(a string) bool { return r.audiences[audience(a)] }) {
		return &bad{http.StatusForbidden, "it is for another audience"}
	}
	if r.keys == nil {
		return unauthorized(r.why)
	}
	if why := r.keys.verify(t); why != "" {
		return unauthorized(why)
	}
	return nil
}

// normalised returns the claims with space-delimited ones split into lists.
func (r *rule) normalised(claims map[string]any) map[string]any {
	out := claims
	copied := false
	for _, name := range r.spaced {
		text, ok := claims[name].(string)
		if !ok || text == "" {
			continue
		}
		list := []any{}
		for _, word := range strings.Split(text, " ") {
			if word != "" {
				list = append(list, word)
			}
		}
		if !copied {
			out = maps.Clone(claims)
			copied = true
		}
		out[name] = list
	}
	return out
}

// found is a token, and where it was.
type found struct {
	token         string
	header, param string // at most one is set; neither for a cookie
}

// extract finds the rule's tokens: in headers, then in parameters not yet removed, then in cookies.
func (r *rule) extract(q *policy.Request, gone []string) []found {
	var all []found
	for _, h := range r.headers {
		for _, value := range values(q, h.Name) {
			if token, ok := afterPrefix(value, h.Prefix); ok {
				all = append(all, found{token: token, header: h.Name})
			}
		}
	}
	if len(r.params) > 0 {
		params := query(q.Path)
		for _, name := range r.params {
			if token, ok := params[name]; ok && !slices.Contains(gone, name) {
				all = append(all, found{token: token, param: name})
			}
		}
	}
	if len(r.cookies) > 0 {
		cookies := cookies(q.Headers["cookie"])
		for _, name := range r.cookies {
			if token, ok := cookies[name]; ok {
				all = append(all, found{token: token})
			}
		}
	}
	return all
}

// values returns a header's values, one per line. Proxies merge Authorization into one.
func values(q *policy.Request, name string) []string {
	v := q.Headers[name]
	if name == "authorization" && len(v) > 1 {
		return []string{strings.Join(v, ",")}
	}
	return v
}

const tokenChars = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_."

// afterPrefix returns the token in a header's value, or false if the value lacks the prefix. The prefix may be anywhere
// in the value, and the characters after it that cannot begin a token are skipped. If none can, the whole value is
// returned.
func afterPrefix(value, prefix string) (string, bool) {
	if prefix == "" {
		return value, true
	}
	_, rest, ok := strings.Cut(value, prefix)
	if !ok {
		return "", false
	}
	if i := strings.IndexAny(rest, tokenChars); i >= 0 {
		return rest[i:], true
	}
	return value, true
}

// query returns the first value of each parameter.
func query(path string) map[string]string {
	_, text, ok := strings.Cut(path, "?")
	if !ok {
		return nil
	}
	params := map[string]string{}
	for text != "" {
		var param string
		param, text, _ = strings.Cut(text, "&")
		name, value, _ := strings.Cut(param, "=")
		name = unescape(name)
		value = unescape(value)
		if _, ok := params[name]; !ok {
			params[name] = value
		}
	}
	return params
}

// unescape decodes valid escapes and leaves the rest alone.
func unescape(s string) string {
	if !strings.ContainsRune(s, '%') {
		return s
	}
	var b strings.Builder
	for i := 0; i < len(s); i++ {
		c := s[i]
		if c == '%' && i+2 < len(s) {
			var decoded [1]byte
			if _, err := hex.Decode(decoded[:], []byte(s[i+1:i+3])); err == nil {
				c = decoded[0]
				i += 2
			}
		}
		b.WriteByte(c)
	}
	return b.String()
}

// cookies returns the first cookie of each name.
func cookies(values []string) map[string]string {
	all := map[string]string{}
	for _, value := range values {
		for _, one := range strings.Split(value, ";") {
			name, v, ok := strings.Cut(strings.TrimLeft(one, " "), "=")
			if !ok {
				continue
			}
			if len(v) >= 2 && v[0] == '"' && v[len(v)-1] == '"' {
				v = v[1 : len(v)-1]
			}
			if _, ok := all[name]; !ok {
				all[name] = v
			}
		}
	}
	return all
}

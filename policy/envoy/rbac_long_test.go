package envoy

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"

	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/re2"
)

// fitsID reports whether principal p matches a peer's ID, following Envoy's documented semantics.
func fitsID(t *testing.T, p *rbacv3.Principal, id string) bool {
	t.Helper()
	switch x := p.GetIdentifier().(type) {
	case *rbacv3.Principal_AndIds:
		for _, c := range x.AndIds.Ids {
			if !fitsID(t, c, id) {
				return false
			}
		}
		return true
	case *rbacv3.Principal_OrIds:
		for _, c := range x.OrIds.Ids {
			if fitsID(t, c, id) {
				return true
			}
		}
		return false
	case *rbacv3.Principal_NotId:
		return !fitsID(t, x.NotId, id)
	case *rbacv3.Principal_Authenticated_:
		switch m := x.Authenticated.PrincipalName.GetMatchPattern().(type) {
		case *matcherv3.StringMatcher_Exact:
			return id == m.Exact
		case *matcherv3.StringMatcher_Prefix:
			return strings.HasPrefix(id, m.Prefix)
		case *matcherv3.StringMatcher_Suffix:
			return strings.HasSuffix(id, m.Suffix)
		case *matcherv3.StringMatcher_Contains:
			return strings.Contains(id, m.Contains)
		case *matcherv3.StringMatcher_SafeRegex:
			if !re2.Fits(m.SafeRegex.Regex) {
				t.Fatalf("Envoy refuses %s", m.SafeRegex.Regex)
			}
			return whole(m.SafeRegex.Regex).MatchString(id)
		}
	}
	t.Fatalf("not known here: %v", p)
	return false
}

// TestLongNames checks that a name whose regular expression would exceed Envoy's size limit is compiled to matchers
// that accept the same IDs. Long wildcards with no such equivalent may be rejected, as the parser rejects them too.
func TestLongNames(t *testing.T) {
	r := rand.New(rand.NewPCG(5, 6))
	// A few long, similar names, so that both matches and near misses are frequent.
	base := strings.Repeat("n.", 14) + "_" + strings.Repeat("m", 60)
	names := []string{base, base + "m", base[:len(base)-1], base[2:], base[:70], "ns", "sa", "x"}
	pick := func() string { return names[r.IntN(len(names))] }
	long := map[policy.Field][2]int{}
	for range 10000 {
		ns := pick()
		sa := pick()
		id := "spiffe://" + pick() + []string{"/ns/" + ns + "/sa/" + sa, "/ns/" + ns + "/x/sa/" + sa + "/y", "/ns/" + ns, "/" + sa, "", "/x/ns/" + ns + "/" + sa}[r.IntN(6)]
		field := []policy.Field{policy.FieldPrincipal, policy.FieldNamespace, policy.FieldServiceAccount, policy.FieldTrustDomain}[r.IntN(4)]
		text := pick()
		v := policy.Value{Type: []string{policy.Exact, policy.Prefix, policy.Suffix}[r.IntN(3)], Text: text}
		q := regexp.QuoteMeta(text)
		var golden string
		switch field {
		case policy.FieldPrincipal:
			v.Type = policy.Suffix
			v.Text = []string{text, "/" + text, "/sa/" + text, "/ns/" + text + "/sa/" + sa, "//" + text}[r.IntN(5)]
			golden = "spiffe://.*" + regexp.QuoteMeta(v.Text)
		case policy.FieldNamespace:
			golden = ".*/ns/" + map[string]string{policy.Exact: q, policy.Prefix: q + ".*", policy.Suffix: "[^/]*" + q}[v.Type] + "/.*"
		case policy.FieldTrustDomain:
			golden = "spiffe://" + map[string]string{policy.Exact: q, policy.Prefix: q + "[^/]*", policy.Suffix: "[^/]*" + q}[v.Type] + "/.*"
		case policy.FieldServiceAccount:
			if segments := strings.Split(id, "/"); count(segments, "ns") > 1 || count(segments, "sa") > 1 {
				continue // the only known difference from the regular expression
			}
			other := pick()
			if r.IntN(2) == 0 {
				text = ns
				other = sa
				q = regexp.QuoteMeta(text)
			}
			v = policy.Value{Type: policy.Exact, Text: text + "/" + other}
			golden = "spiffe://.+/ns/" + q + "/(.+/|)sa/" + regexp.QuoteMeta(other) + "(/.+)?"
		}
		p, err := rbacIdentity(field, v)
		if wild := (field == policy.FieldNamespace && v.Type != policy.Exact) || (field == policy.FieldTrustDomain && v.Type == policy.Suffix); wild && len(text) > 70 && err != nil {
			continue // the parser rejects these
		}
		if err != nil {
			t.Fatal(err)
		}
		want := whole(golden).MatchString(id)
		if got := fitsID(t, p, id); got != want {
			t.Fatalf("%s %s %q: %v for %s, expected %v: %v", field, v.Type, v.Text, got, id, want, p)
		}
		if !re2.Fits(golden) {
			n := long[field]
			if want {
				n[0]++
			} else {
				n[1]++
			}
			long[field] = n
		}
	}
	for field, n := range long {
		if n[0] < 15 || n[1] < 15 {
			t.Errorf("%s: only %d that fit and %d that do not", field, n[0], n[1])
		}
	}
	if len(long) != 4 {
		t.Errorf("long names of %s alone", fmt.Sprint(long))
	}
}

func count(in []string, s string) int {
	n := 0
	for _, x := range in {
		if x == s {
			n++
		}
	}
	return n
}

var compiled = map[string]*regexp.Regexp{}

// whole compiles pattern so that it must match the entire string, as in Envoy.
func whole(pattern string) *regexp.Regexp {
	if compiled[pattern] == nil {
		compiled[pattern] = regexp.MustCompile("^(?:" + pattern + ")$")
	}
	return compiled[pattern]
}

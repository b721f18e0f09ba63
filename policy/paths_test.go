package policy_test

import (
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/policy"
)

// TestNormalize checks the four normalization modes against Istio's documentation, without needing Envoy.
func TestNormalize(t *testing.T) {
	for _, c := range []struct{ in, none, base, merge, decode string }{
		{"", "", "", "", ""},
		{"/app#foo", "/app", "/app", "/app", "/app"},
		{"/app?x=/../y", "/app", "/app", "/app", "/app"},
		{"/app/../admin", "/app/../admin", "/admin", "/admin", "/admin"},
		{"/app//", "/app//", "/app//", "/app/", "/app/"},
		{"/app/%2f", "/app/%2f", "/app/%2f", "/app/%2f", "/app/"},
		{"/xyz%30..//abc", "/xyz%30..//abc", "/xyz0..//abc", "/xyz0../abc", "/xyz0../abc"},
		{"/app/%2E./admin", "/app/%2E./admin", "/admin", "/admin", "/admin"},
		{`/app\admin`, `/app\admin`, "/app/admin", "/app/admin", "/app/admin"},
		{`/%5Capp%2f%5c%2F%2e%2e%2fadmin%5c\abc`, `/%5Capp%2f%5c%2F%2e%2e%2fadmin%5c\abc`, "/%5Capp%2f%5c%2F..%2fadmin%5c/abc", "/%5Capp%2f%5c%2F..%2fadmin%5c/abc", "/app/admin/abc"},
		{"/%c0%2e%c0%2e/admin", "/%c0%2e%c0%2e/admin", "/%c0.%c0./admin", "/%c0.%c0./admin", "/%c0.%c0./admin"},
		{"/admin;a=b/xyz", "/admin;a=b/xyz", "/admin;a=b/xyz", "/admin;a=b/xyz", "/admin;a=b/xyz"},
		{"/a/..;x/b", "/a/..;x/b", "/b", "/b", "/b"},
		{"/%252e%252e/admin", "/%252e%252e/admin", "/%252e%252e/admin", "/%252e%252e/admin", "/%252e%252e/admin"},
		{"/a%00", "/a%00", "!", "!", "!"},
	} {
		for how, want := range map[policy.PathNormalization]string{policy.PathNone: c.none, policy.PathBase: c.base, "": c.base, policy.PathMerge: c.merge, policy.PathDecodeMerge: c.decode} {
			if got, ok := policy.NormalizePath(c.in, how); ok != (want != "!") || (ok && got != want) {
				t.Errorf("%s %q: %q, %v; want %q", how, c.in, got, ok, want)
			}
		}
	}
}

// TestTemplates compares templates with the regular expressions that Envoy makes of them.
func TestTemplates(t *testing.T) {
	const class = "a-zA-Z0-9-._~%!$&'()*+,;:@="
	rng := rand.New(rand.NewPCG(3, 4))
	pick := func(from ...string) string { return from[rng.IntN(len(from))] }
	fits := 0
	misses := 0
	for range 20_000 {
		template := ""
		expression := ""
		segments := 1 + rng.IntN(3)
		several := false
		for i := range segments {
			switch x := rng.IntN(4); {
			case x == 0 && !several:
				template += "/{*}"
				expression += "/[" + class + "]+"
			case x == 1 && !several:
				several = true
				template += "/{**}"
				expression += "/[" + class + "/]*"
			default:
				s := pick("a", "b.c", "a$(x)")
				template += "/" + s
				expression += "/" + regexp.QuoteMeta(s)
				continue
			}
			if i == segments-1 && rng.IntN(3) == 0 {
				template += ".js"
				expression += `\.js`
			}
		}
		path := ""
		for range 1 + rng.IntN(4) {
			path += "/" + pick("a", "b.c", "bxc", "a$(x)", "", "x=y", "x*y", "z.js", ".js", "é")
		}
		want := regexp.MustCompile("^(?:" + expression + ")$").MatchString(path)
		if got := policy.FitsTemplate(template, path); got != want {
			t.Fatalf("%q and %q: %v; the expression %s says %v", template, path, got, expression, want)
		}
		if want {
			fits++
		} else {
			misses++
		}
	}
	if fits < 1000 || misses < 1000 {
		t.Errorf("%d fit and %d do not: the test is lopsided", fits, misses)
	}
}

// FuzzNormalize checks that a normalized path has no dot segment that a backend could resolve.
func FuzzNormalize(f *testing.F) {
	for _, p := range envoyPaths()[:80] {
		f.Add(p)
	}
	f.Fuzz(func(t *testing.T, path string) {
		for _, how := range []policy.PathNormalization{policy.PathBase, policy.PathMerge} {
			got, ok := policy.NormalizePath(path, how)
			if !ok || got == "" {
				continue
			}
			for s := range strings.SplitSeq(got, "/") {
				if s == "." || s == ".." {
					t.Errorf("%s of %q is %q", how, path, got)
				}
			}
		}
	})
}

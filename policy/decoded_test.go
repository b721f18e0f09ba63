package policy_test

import (
	"math/rand/v2"
	"net/url"
	"path"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/policytest"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// changed returns the policies of a copy of a set.
func changed(e *policy.Effective, change func(*policy.Set)) *policy.Effective {
	s := *e.Set()
	change(&s)
	return pkitest.Must(policy.NewEffective(&s))
}

func decidePath(e *policy.Effective, target string) policy.Outcome {
	return e.Decide(policy.Query{Request: &policy.Request{Method: "GET", Path: target}}).Outcome
}

func TestASidecarsDenyMatchesTheDecodedPath(t *testing.T) {
	for _, c := range []struct{ pattern, denied, allowed string }{
		{"/admin/*", `//admin/x /%2Fadmin/x /admin%2fx /admin%5Cx /admin;a/x /p/..%2Fadmin/x /p%2F%2e%2e%2Fadmin/x
			/a%5Cb/..%2Fadmin/x /p/..%5Cadmin/x /;/..%2Fadmin/x /admin%2F..%2Fp /.%2Fadmin%2F. /..%2F..%2Fadmin/x`,
			"/p//admin/x /p%2Fadmin/x /p/..%2Fq /admin%252Fx /p/...%2Fadmin/x /p//q?/..%2F..%2Fadmin/x /.well-known/x"},
		{"/a/admin", "/a/;x/..%2Fadmin /a//admin", "/a//admin/ /a/admin%20"},
		{"*/a/b", "/x/a//b /a%2Fb", "/a/x%2Fb"},
		{"/users:delete", "/users%3Adelete //users:delete", "/users%253Adelete"},
		{"/users%3Adelete", "/users:delete /x/..%2Fusers:delete", "/users"},
		{"/a;b", "//a;b /a%3Bb", "/a /a/x%2F.."},
		{"/users/{*}/keys", "/users/1%2Fkeys //users/1/keys /users/a%5Cb%2Fkeys /users/1/x/..%2Fkeys", "/users//keys"},
		{"/users/{**}/a%3Ab", "/users/1/a:b", "/users/1/ab"},
		{"//*", "//a /%2F%2F/..//a", "/ /a /a//b /a%2F..%2Fb"},
		{"/%2F*", "/%2fa", "/a /a%20b /a/..%2Fb"},
		{"!/public/*", "/public/..%2Fadmin /public/x%5C..%5C..%5Cadmin //public/x",
			"/public//x /public/a%2Fb /public/a%2F..%2Fb /public/a;b/c /public/%2F /public/caf%C3%A9"},
		{"!/a//b/*", "/a/b/c /a//b/..%2Fc", "/a//b/c /a//b//c"},
		{"!/a;v=1/*", "/a/b /a;v=1/..%2Fb", "/a;v=1/b /a;v=1/b%2F..%2Fc"},
		{"!/a%5Cb", "/a/b", "/a%5Cb"},
		{"!/queues/%2F/*", "/queues/%2F/..%2F..%2Fadmin", "/queues/%2F/orders /queues/%2F/a%2Fb"},
	} {
		for _, padding := range []int{0, 20} {
			e := gatewayWith(nil, policy.Deny, c.pattern, padding)
			for want, targets := range map[policy.Outcome]string{policy.Denied: c.denied, policy.Allowed: c.allowed} {
				for target := range strings.FieldsSeq(targets) {
					if got := decidePath(e, target); got != want {
						t.Errorf("DENY %s: %s is %s", c.pattern, target, got)
					}
				}
			}
		}
	}
}

// Go's own libraries stand for the application. Only a restriction differs from Istio, and only for what they read as
// denied.
func TestASidecarRefusesExactlyWhatARestrictionMatches(t *testing.T) {
	r := rand.New(rand.NewPCG(uint64(policytest.Seed(t)), 0))
	parts := []string{"/", "/", "%2F", "%2f", "/..", "%2F..", "%2F%2e", "a", "%61", "b", "%20", "%25"}
	for _, action := range []policy.Action{policy.Deny, policy.Allow, policy.Custom} {
		for _, pattern := range []string{"/a", "/a/b", "!/b", "*/a", "/{*}/a"} {
			e := gatewayWith(nil, action, pattern, 0)
			restricts := action != policy.Allow || pattern[0] == '!'
			istio := changed(e, func(s *policy.Set) { s.Mesh.Compat = policy.CompatIstio })
			for range 3000 {
				target := "/"
				for range r.IntN(6) {
					target += parts[r.IntN(len(parts))]
				}
				forwarded, _ := policy.NormalizePath(target, policy.PathBase)
				decoded := pkitest.Must(url.PathUnescape(forwarded))
				read := path.Clean(decoded)
				if _, last := path.Split(decoded); read != "/" && (last == "" || last == "." || last == "..") {
					read += "/"
				}
				want := decidePath(istio, target)
				if restricts && want == policy.Allowed {
					want = decidePath(istio, (&url.URL{Path: read}).EscapedPath())
				}
				// Other applications leave dot segments as they are.
				mayDeny := restricts && strings.Contains(decoded, "/.")
				if got := decidePath(e, target); got != want && !(mayDeny && got == policy.Denied) {
					t.Fatalf("%s %s: %s, which is read as %s, is %s", action, pattern, target, read, got)
				}
			}
		}
	}
}

func TestExplainNamesOnlyTheFormsThatAPathHas(t *testing.T) {
	e := gatewayWith(nil, policy.Deny, "/admin*", 0)
	for target, want := range map[string]string{
		"/a":   `path is "/a", not /admin*`,
		"/a//": `path is "/a//", not /admin*; path[merged] is "/a/", not /admin*; path[resolved] is "/a/", not /admin*`,
	} {
		if got := e.Explain(policy.Query{Request: &policy.Request{Path: target}}).Tried[0].Why; got != want {
			t.Errorf("%s: %s", target, got)
		}
	}
}

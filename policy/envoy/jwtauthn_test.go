package envoy

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/jwt"
)

// Readable keys are kept unchanged, and the placeholder key is always present exactly once.
func TestKeySet(t *testing.T) {
	other := strings.Replace(nobody, `"kid":"`, `"kid":"other `, 1)
	for _, c := range []struct {
		in   string
		kept int // besides the placeholder
	}{
		{"", 0}, {jwt.NoKeys, 0}, {"no json", 0}, {"[]", 0}, {`{"keys":7}`, 0}, {`{"Keys":[` + other + `]}`, 0}, {`{"keys":[]}`, 0},
		{`{"keys":[` + other + `],"keys":[]}`, 0}, // a duplicate member is ambiguous
		{`{"keys":[{"kty":"EC"},3,` + other + `,null]}`, 1},
		{`{"keys":[` + other + `,` + other + `],"more":1}`, 2},
	} {
		got := keySet(c.in)
		if n := strings.Count(got, `"kty"`); n != c.kept+1 || !strings.HasSuffix(got, nobody+"]}") {
			t.Errorf("of %s is left %s", c.in, got)
		}
	}
}

// TestRequirement checks that the JWT filter allows requests without a token, with one rule or several, and that
// providers are sorted by issuer.
func TestRequirement(t *testing.T) {
	f := JWTFilter(nil)
	if len(f.Providers) != 0 || len(f.Rules) != 0 {
		t.Fatalf("no rules: %v", f)
	}
	requests := []*policy.RequestAuthentication{
		{Rules: []policy.JWTRule{{Issuer: "c"}, {Issuer: "a", SpaceDelimitedClaims: []string{"roles", "scope"}}}}, {Rules: []policy.JWTRule{{Issuer: "b"}}},
	}
	f = JWTFilter(requests)
	for i, name := range []string{"origins-0", "origins-1", "origins-2"} {
		if got, want := f.Providers[name].GetIssuer(), string("abc"[i]); got != want {
			t.Errorf("%s is of %q, expected %q", name, got, want)
		}
	}
	if got := f.Providers["origins-0"].NormalizePayloadInMetadata.SpaceDelimitedClaims; !slices.Equal(got, []string{"permission", "roles", "scope"}) {
		t.Errorf("claims with spaces: %v", got)
	}
	anyOf := f.Rules[0].GetRequires().GetRequiresAny().GetRequirements()
	if len(anyOf) != 4 || len(anyOf[3].GetRequiresAll().GetRequirements()) != 3 {
		t.Errorf("several rules require %s", prototext.Format(f.Rules[0]))
	}
	f = JWTFilter(requests[1:])
	if one := f.Rules[0].GetRequires().GetRequiresAny().GetRequirements(); len(one) != 2 || one[1].GetAllowMissing() == nil {
		t.Errorf("one rule requires %s", prototext.Format(f.Rules[0]))
	}
}

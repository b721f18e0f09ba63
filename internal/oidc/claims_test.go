package oidc

import "testing"

func TestUnverifiedClaims(t *testing.T) {
	const es256, none, issuerA = "eyJhbGciOiJFUzI1NiJ9", "eyJhbGciOiJub25lIn0", ".eyJpc3MiOiJhIn0"
	for token, want := range map[string]string{
		es256 + issuerA + ".c2ln":              "a",
		es256 + issuerA + ".<hidden>":          "a",
		none + issuerA + ".":                   "a",
		"e30" + issuerA + ".":                  "a",
		es256 + issuerA:                        "",
		es256 + issuerA + ".c2ln.c2ln":         "",
		es256 + ".c2ln.c2ln":                   "",
		es256 + ".eyJpc3MiOjEsImlzcyI6ImEifQ.": "", // iss twice
		"":                                     "",
	} {
		var claims struct {
			Iss string `json:"iss"`
		}
		err := UnverifiedClaims(token, &claims)
		if claims.Iss != want || (err != nil) != (want == "") {
			t.Errorf("%q: got %q and %v, want %q", token, claims.Iss, err, want)
		}
	}
}

package hostname

import (
	"strings"
	"testing"
)

func TestParse(t *testing.T) {
	for text, want := range map[string]string{
		"DB.Example.ORG.": "db.example.org", "db": "db", "*.example.org": "*.example.org", "a--b.1a": "a--b.1a",
		"xn--bcher-kva.example": "xn--bcher-kva.example",
	} {
		if got, err := Parse(text); got != want {
			t.Errorf("%q: got %q, %v", text, got, err)
		}
	}
	for _, text := range []string{
		"", ".", "a..", "a..b", "*", "*.org", "a*.example.org", "a.*.example.org", "-a.b", "a_b.c", "a b", "a\x00.b",
		"10.0.0.1", "10.0.0.1.", "127.1", "2130706433", "0x7F000001", "::1", "\u212Aubernetes", "xn--0.example",
		strings.Repeat("a", 64), strings.Repeat("a.", 127) + "a",
	} {
		if got, err := Parse(text); err == nil {
			t.Errorf("%q: got %q", text, got)
		}
	}
}

func TestCheckCommonName(t *testing.T) {
	for text, valid := range map[string]bool{
		"app_user": true, "Backup Job": true, "a@example.org": true, "db.example.org": true, "x": true,
		"": false, "db.": false, " a": false, "*.example.org": false, "10.0.0.1": false, "0X7f000001": false,
		"system:admin": false, "spiffe://td/a": false, "a,O=b": false, "a\n": false, strings.Repeat("a", 65): false,
	} {
		if err := CheckCommonName(text); (err == nil) != valid {
			t.Errorf("%q: got %v", text, err)
		}
	}
}

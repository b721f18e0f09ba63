package yamldoc

import (
	"fmt"
	"strings"
	"testing"
)

func TestCheckLiteral(t *testing.T) {
	for text, want := range map[string]string{
		"claims: {ou: 0123}":                         "line 1: claims.ou: YAML reads 0123 as 83",
		"a:\n- claims:\n    c: [DE, NO]":             "line 3: a[0].claims.c[1]: YAML reads NO as false",
		"x: &x 0x1f\nclaims: {serial: *x}":           "YAML reads 0x1f as 31",
		"x: &x {serial: 12e3}\nclaims: {<<: *x}":     "YAML reads 12e3 as 12000",
		"claims: {a: '0123', b: 123, c: True, d: x}": "<nil>",
		"claims: {a: 2026-01-01, b: 1.2.3, c: a:b}":  "<nil>",
		"mode: 0123": "<nil>",
	} {
		if got := fmt.Sprint(CheckLiteral([]byte(text), "claims")); !strings.Contains(got, want) {
			t.Errorf("%s: got %s; want %s", text, got, want)
		}
	}
}

package proof

import (
	"strings"
	"testing"
)

func TestIDTemplates(t *testing.T) {
	c := claims{
		"repository": "acme/shop", "email": "Ada@Example.org", "groups": []any{"ops", "dev"}, "up": "..", "sub": "a:b",
		"kubernetes.io": map[string]any{"namespace": "x"}, "https://example.org/team": "red", "climb": "a/../b",
		"host": "corp.example", "ref": "heads/ns/pay/x", "owner": "ns", "account": "web/sa/db",
	}
	for text, want := range map[string]string{
		"":                                     "",
		"/ci/{repository|path}":                "/ci/acme/shop",
		"/u/{email|domain|lower}/{email|user}": "/u/example.org/Ada",
		"/ns/{kubernetes.io.namespace}/sa/{host}": "/ns/x/sa/corp.example",
		"/ci/{owner}":                      "/ci/ns",
		"/g/{ groups | first }":            "/g/ops",
		"/k/{kubernetes.io.namespace}":     "/k/x",
		"/t/{https://example.org/team}.v1": "/t/red.v1",
		"/s/{sub|hash}":                    "/s/6783a31eabf68ccc0660f935c0826282",
	} {
		template, err := parseIDTemplate(text)
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		if got, err := template.path(c); got != want || err != nil {
			t.Errorf("%s: got %q, %v; want %q", text, got, err, want)
		}
	}
	for text, want := range map[string]string{
		"spiffe://td/{sub}":          "not a path",
		"/{sub}":                     "first segment must be fixed",
		"/chancery/{sub}":            "reserved",
		"/a/{email}-{sub}":           "at most one",
		"/a/{{.sub}}":                "invalid template",
		"/a//b":                      "invalid template",
		"/a/{|hash}":                 "names no claim",
		"/a/{sub|upper}":             "unknown filter",
		"/a/{sub|path}/{email|path}": "may be used once",
		"/a/{repository}":            "does not fit",
		"/a/{email}":                 "does not fit",
		"/a/{sub|user}":              "does not fit",
		"/a/{sub|domain}":            "does not fit",
		"/a/{host|user}":             "does not fit",
		"/a/{host|domain}":           "does not fit",
		"/a/{groups}":                "has 2 values",
		"/a/{absent}":                "is missing",
		"/ci/{ref|path}":             "does not name",
		"/ci/{owner}/{host}/job":     "does not name",
		"/ns/shop/sa/{account|path}": "does not name",
		"/a/{up}":                    "segment",
		"/a/{climb|path}":            "segment",
	} {
		template, err := parseIDTemplate(text)
		if err == nil {
			_, err = template.path(c)
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}

func TestNameTemplateNeedsOneClaim(t *testing.T) {
	for _, text := range []string{"fixed", "a/{b}", "{b|path}"} {
		if _, err := parseNameTemplate(text); err == nil {
			t.Errorf("%s was accepted", text)
		}
	}
}

package regfile

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

func TestFileForSPIREsEntryCreate(t *testing.T) {
	f := must(Parse(must(os.ReadFile("testdata/spire-create.json")), nil))
	const want = "spiffe://example.org/web group nodes-web [uid:33] [web.example.org] web.example.org/main 7200 60\n" +
		"spiffe://example.org/job machine abc [uid:7] [] / 0 0\n"
	if got := describe(f); got != want || len(f.Unsupported) > 0 || f.Entries[1].GetSource() != "entry job (/job)" {
		t.Errorf("got\n%s%q", got, f.Unsupported)
	}
	expectLines(t, f.Notes, "entries[0] (/nodes/web) names nodes", "becomes group nodes-web", "becomes machine abc",
		"entries[1] (/web): additional_attributes.disable_x509_svid_prefetch is not carried over",
		"jwt_svid_include_jti is not carried over")
}

func TestFieldsOfBothOfSPIREsFormats(t *testing.T) {
	for _, ids := range []string{
		`"spiffe_id": "spiffe://example.org/a", "parent_id": "spiffe://example.org/g"`,
		`"spiffe_id": {"trust_domain": "example.org", "path": "/a"}, "parent_id": {"path": "/g"}`,
	} {
		const attributes = `"additional_attributes": `
		for field, want := range map[string]struct{ note, refusal string }{
			attributes + `null`: {},
			attributes + `{"disable_x509_svid_prefetch": false, "jwt_svid_include_jti": false, "new": false}`: {},

			attributes + `{"disable_x509_svid_prefetch": true}`: {note: "prefetch is not carried over"},
			attributes + `{"jwt_svid_include_jti": true}`:       {note: "may get the same one"},
			`"ttl": 200`:         {note: "write x509_svid_ttl"},
			`"wit_svid_ttl": 60`: {note: "issues no WIT-SVIDs"},
			`"wit_svid_ttl": 0`:  {},

			attributes + `{"only_on_sundays": true}`: {refusal: `"additional_attributes.only_on_sundays" is unknown`},
			attributes + `{"admin": true}`:           {refusal: "is unknown"},
			`"entryExpiry": 4102444800`:              {refusal: "do not expire"},
			`"EntryExpiry": 4102444800`:              {refusal: "is unknown"}, // SPIRE ignores case
		} {
			f := must(Parse(fmt.Appendf(nil, `{"entries": [{%s, %s, "selectors": [{"type": "unix", "value": "uid:1"}]}]}`,
				ids, field), map[string]Target{"/g": {Group: "g"}}))
			expectOne := func(lines []string, want string) {
				if got := strings.Join(lines, "\n"); !strings.Contains(got, want) || (got == "") != (want == "") {
					t.Errorf("%s: got %q; want %q", field, got, want)
				}
			}
			expectOne(f.Notes, want.note)
			expectOne(f.Unsupported, want.refusal)
			if len(f.Entries)+len(f.Unsupported) != 1 {
				t.Errorf("%s: got %d entries", field, len(f.Entries))
			}
		}
	}
	_, err := Parse([]byte("// ours\n{\n\"entries\": []\n}"), nil)
	if !strings.Contains(fmt.Sprint(err), "remove the comments") {
		t.Errorf("with a comment: got %v", err)
	}
	for _, id := range []string{`"/a"`, `"spiffe://example.org"`, `"spiffe:///a"`, `7`} {
		_, err := Parse([]byte(`{"entries": [{"parent_id": "spiffe://example.org/g", "spiffe_id": `+id+`}]}`), nil)
		if got := fmt.Sprint(err); !strings.Contains(got, "spiffe_id") || !strings.Contains(got, "with a path") {
			t.Errorf("%s: got %v", id, err)
		}
	}
}

func TestEntriesForPodsThatKeepTheirIDAreNoError(t *testing.T) {
	const web = "/ns/shop/sa/web"
	for _, c := range []struct{ path, selectors, more, note, refusal string }{
		{path: web, selectors: "ns:shop sa:web", note: "keep their ID without a registration"},
		{path: web, selectors: "ns:shop sa:web container-name:app", note: "k8s:container-name:app no longer limits it"},
		{path: web, selectors: "pod-uid:1", note: "if it runs as that service account"},
		{path: "/greeter", selectors: "ns:shop sa:web", refusal: "ClusterSPIFFEID"},
		{path: web, selectors: "ns:shop", refusal: "it selects pods"},
		{path: web, selectors: "ns:shop sa:db pod-uid:1", refusal: "it selects pods"},
		{path: web, selectors: "ns:shop sa:web", more: `"dns_names": ["web"],`, refusal: "not their DNS names"},
		{path: web, selectors: "ns:shop sa:web", more: `"expires_at": 1,`, refusal: "do not expire"},
	} {
		selectors := `{"type": "k8s", "value": "` + strings.ReplaceAll(c.selectors, " ", `"}, {"type": "k8s", "value": "`)
		f := must(Parse([]byte(`{"entries": [{`+c.more+`"spiffe_id": "spiffe://example.org`+c.path+`",
			"parent_id": "spiffe://example.org/spire/agent/k8s_psat/demo/1", "selectors": [`+selectors+`"}]}]}`), nil))
		notes := strings.Join(f.Notes, "\n")
		refusals := strings.Join(f.Unsupported, "\n")
		asExpected := strings.Contains(notes, c.note) && strings.Contains(refusals, c.refusal)
		if !asExpected || (refusals == "") != (c.refusal == "") || len(f.Entries) > 0 {
			t.Errorf("%+v: got %v, the notes %q and the refusals %q", c, f.Entries, notes, refusals)
		}
	}
}

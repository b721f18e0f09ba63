package regfile

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

func describe(f *File) (out string) {
	for _, e := range f.Entries {
		q := e.GetRegistration()
		out += fmt.Sprintln(q.SpiffeId, Target{q.Machine, q.Group}, q.Selectors, q.DnsNames, q.CommonName+"/"+q.Hint,
			q.TtlSeconds, q.JwtTtlSeconds)
	}
	return out
}

func TestFormsOfAFile(t *testing.T) {
	const want = "/db machine db-1 [user:postgres] [db.example.org] / 7200 0\n" +
		"/app group frontends [unit:app.service uid:1000] [] app/main 0 60\n"
	sample := string(must(os.ReadFile("testdata/registrations.yaml")))
	listed := `{"registrations": [
	{"id": "0a", "spiffeId": "/db", "machine": "db-1", "selectors": ["user:postgres"], "machines": 1,
	 "dnsNames": ["db.example.org"], "ttl": "2h0m0s", "created": "2026-01-02T03:04:05Z"},
	{"spiffeId": "/app", "group": "frontends", "selectors": ["unit:app.service", "uid:1000"], "commonName": "app",
	 "hint": "main", "jwtTTL": 60.0, "dnsNames": null}]}`
	utf16 := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder()
	for name, text := range map[string]string{
		"sample": sample, "Windows": "\ufeff" + strings.ReplaceAll(sample, "\n", "\r\n"),
		"UTF-16": must(utf16.String(sample)), "bare list": strings.TrimPrefix(sample, "registrations:\n"),
		"listed": listed, "listed in UTF-16": must(utf16.String(listed)),
		"documents": "---\nid: /db\nmachine: db-1\nselectors: user:postgres\ndnsNames: db.example.org\nttl: 2h\n" +
			"---\n---\n" + sample[strings.Index(sample, "- spiffeId: /app"):],
	} {
		if f, err := Parse([]byte(text), nil); err != nil {
			t.Errorf("%s: %v", name, err)
		} else if got := describe(f); got != want {
			t.Errorf("%s: got\n%s", name, got)
		}
	}
	for _, text := range []string{"registrations: []", "[]", `{"entries":[],"next_page_token":""}`} {
		if f, err := Parse([]byte(text), nil); err != nil || len(f.Entries) > 0 {
			t.Errorf("%s: got %v, %v", text, f, err)
		}
	}
}

func TestAFileWithinTheLimitsIsRead(t *testing.T) {
	repeat := func(n int, entry string) string {
		var b strings.Builder
		for i := range n {
			fmt.Fprintf(&b, entry, i)
		}
		return b.String()
	}
	const (
		flow  = "{spiffeId: /app/%d, machine: vm, selectors: [uid:1]}\n"
		block = "  - spiffeId: /app/%d\n    # a comment\n    selectors:\n    - uid:1\n\n    probes: [8443]\n"
		many  = 31_000 // more than a manifest may hold
	)
	for name, c := range map[string]struct {
		text    string
		entries int
	}{
		"list":      {"registrations:\n" + repeat(adminv1.MaxEntries, "- "+flow), adminv1.MaxEntries},
		"bare list": {"# all\n" + repeat(many, block), many},
		"documents": {repeat(many, "---\n"+flow), many},
		"long lines": {
			repeat(300, "- spiffeId: /app/%d # "+strings.Repeat("x", MaxSize/320)+"\n"), 300,
		},
	} {
		f, err := Parse([]byte(c.text), nil)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		last := f.Entries[len(f.Entries)-1].GetSource()
		if want := fmt.Sprintf("entry %d (/app/%d)", c.entries, c.entries-1); last != want {
			t.Errorf("%s: the last is %s, want %s", name, last, want)
		}
	}
}

func TestErrorsInALargeFileNameTheLine(t *testing.T) {
	filler := strings.Repeat("- {id: /a} # "+strings.Repeat(",", 1000)+"\n", 200)
	for text, want := range map[string]string{
		"registrations:\n" + filler + "- {id: /a, probes: [010]}": "line 202: [0].probes[0]: YAML reads 010 as 8",
		"registrations:\n" + filler + "more: 1":                   `unknown field "more"`,
		"- &a {id: /a}\n" + filler + "- *a":                       "line 202: .* cannot share anchors",
		"registrations: [] #" + strings.Repeat(",", 200_000):      "line 1: .* with a dash",
		filler + strings.Repeat("- a\n", adminv1.MaxEntries):      "more than 50000",
	} {
		_, err := Parse([]byte(text), nil)
		pattern := strings.NewReplacer("[", `\[`, "]", `\]`).Replace(want)
		if err == nil || !regexp.MustCompile(pattern).MatchString(err.Error()) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

// A file that reads as empty would make --prune delete everything.
func TestBadFilesAreRefused(t *testing.T) {
	for text, want := range map[string]string{
		"": "empty", "# nothing\n": "empty", "registrations:\n": "empty", "{}": "spiffeId is missing",
		"registration: []": "registration", "registrations: []\nmore: 1": "more", "text": "expected a list",
		`{"registrations": [{"id": "/a"}`:                       "line",
		`{"entries": [], "next_page_token": "x"}`:               "one page",
		`{"entries": [{"spiffe_id": "spiffe://"}]}`:             "entries[0]",
		"Found 1 entry\nEntry ID         : 1\n":                 "-output json",
		"- {id: /a, dnsName: a}":                                "dnsName",
		"- {id: /a, selectors: [{uid: 1}]}":                     "without a space",
		"- {id: /a, ttl: 1.5s}":                                 "whole seconds",
		"- {id: /a, machine: 010}":                              "machine",
		"- {id: /a, spiffeId: /b}":                              "both set",
		"[" + strings.Repeat("{},", adminv1.MaxEntries) + "{}]": "limit",
		"[" + strings.Repeat("1,", 7<<19) + "1]":                "keys and list items",
	} {
		if _, err := Parse([]byte(text), nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.60q: got %v, want %q", text, err, want)
		}
	}
}

func expectLines(t *testing.T, lines []string, want ...string) {
	t.Helper()
	all := strings.Join(lines, "\n")
	for _, w := range want {
		if len(lines) != len(want) || !strings.Contains(all, w) {
			t.Fatalf("want %d lines, one with %q:\n%s", len(want), w, all)
		}
	}
}

// testdata/spire.json is the output of spire-server 1.13.
func TestSPIREsEntries(t *testing.T) {
	data := must(os.ReadFile("testdata/spire.json"))
	f := must(Parse(data, nil))
	const want = "spiffe://example.org/web group nodes-web [unit:web.service gid:33] [] / 0 0\n" +
		"spiffe://example.org/job machine abc [uid:7] [] / 0 0\n" +
		"spiffe://example.org/db machine db-1 [user:postgres] [db.example.org db] db.example.org/main 7200 60\n"
	if got := describe(f); got != want {
		t.Errorf("got, and want in the order of SPIRE's entry IDs:\n%s\n%s", got, want)
	}
	expectLines(t, f.Unsupported, `(/env): selector "docker:env:A=b"`, "(/pod): it selects pods", "(/temp): expires_at")
	expectLines(t, f.Notes, "(/db-1) names nodes", "(/nodes/web) names nodes", "becomes machine db-1",
		"becomes machine abc", "becomes group nodes-web", "(/web): admin is not carried over", `gid:33 matches both`)

	parents := must(ParseParents([]string{"spiffe://example.org/nodes/web=group:web", "/db-1=machine:pg"}))
	if got := describe(must(Parse(data, parents))); got != strings.NewReplacer(
		"nodes-web", "web", "db-1", "pg").Replace(want) {
		t.Errorf("with --parent: got\n%s", got)
	}
	if _, err := Parse(data, map[string]Target{"/typo": {Group: "g"}}); err == nil {
		t.Error("an unused --parent was accepted")
	}
}

func TestNoEntryGrantsMoreThanInSPIRE(t *testing.T) {
	entry := func(id, parent, more string) string {
		return fmt.Sprintf(`{"id": %q, "spiffe_id": {"path": %[1]q}, "parent_id": {"path": %q}%s,
			"selectors": [{"type": "unix", "value": "uid:1"}]}`, id, parent, more)
	}
	f := must(Parse([]byte(`{"entries": [`+strings.Join([]string{
		entry("/a", "/spire/agent/one/x", ""), entry("/b", "/spire/agent/two/x", ""), entry("/c", "/a", ""),
		entry("/d", "/g", `, "only_on_sundays": true`), entry("/e", "/g", `, "store_svid": true`),
		entry("/f", "/g", `, "dns_names": ["10.0.0.1"]`),
	}, ",")+"]}"), nil))
	expectLines(t, f.Unsupported, "would both become machine x", "is a workload", "only_on_sundays", "store_svid",
		"IP address")
}

func TestSPIREsDockerSelectors(t *testing.T) {
	digest := "sha256:" + strings.Repeat("a", 64)
	for value, want := range map[string]string{ // empty if unsupported
		"label:com.example.app:web":     "container-label:com.example.app=web",
		"label:url:http://a:80/x=y":     "container-label:url=http://a:80/x=y",
		"label:empty:":                  "container-label:empty=",
		"image_id:nginx:1.27":           "container-image:nginx:1.27",
		"image_config_digest:" + digest: "container-digest:" + digest,
		"label:a=b:c":                   "",
		"label:a=b":                     "",
		"label:padded:x ":               "",
		"label:key":                     "",
	} {
		f := must(Parse(fmt.Appendf(nil, `{"entries": [{"spiffe_id": {"path": "/a"}, "parent_id": {"path": "/g"},
			"selectors": [{"type": "docker", "value": %q}]}]}`, value), nil))
		got := ""
		for _, e := range f.Entries {
			got += strings.Join(e.GetRegistration().GetSelectors(), " ")
		}
		if got != want || len(f.Entries)+len(f.Unsupported) != 1 {
			t.Errorf("%q: got %q, want %q; unsupported: %q", value, got, want, f.Unsupported)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add(must(os.ReadFile("testdata/spire.json")))
	f.Add(must(os.ReadFile("testdata/registrations.yaml")))
	f.Fuzz(func(t *testing.T, data []byte) {
		if file, err := Parse(data, nil); (file == nil) == (err == nil) {
			t.Errorf("got %v and %v", file, err)
		}
	})
}

// Parse converts an Input of one file.
func Parse(data []byte, parents map[string]Target) (*File, error) {
	var in Input
	if err := in.Add("", data); err != nil {
		return nil, err
	}
	return in.Convert(parents)
}

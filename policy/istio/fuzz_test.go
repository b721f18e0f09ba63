package istio

import (
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/chancery-project/chancery/policy"
)

// holds checks the invariants of a parsed object: it has either a model or errors, the number of problems is bounded,
// and each value has its field's type.
func holds(t *testing.T, o policy.Object) {
	t.Helper()
	models := 0
	for _, there := range []bool{o.Authorization != nil, o.Peer != nil, o.Request != nil} {
		if there {
			models++
		}
	}
	if (models == 1) == (len(o.Errors) > 0) || models > 1 || len(o.Errors) > maxProblems+1 || len(o.Warnings) > maxProblems {
		t.Fatalf("%d models, errors %v", models, o.Errors)
	}
	if a := o.Authorization; a != nil {
		if !reflect.DeepEqual(a.Target, o.Target) || (a.Action != policy.Allow && a.Action != policy.Deny && a.Action != policy.Audit && a.Action != policy.Custom) ||
			(a.Action == policy.Custom) != (a.Provider != "") {
			t.Fatalf("%+v", a)
		}
		for _, r := range a.Rules {
			for _, c := range append(append(r.From, r.To...), r.When) {
				clauseHolds(t, c)
			}
		}
	}
	if p := o.Peer; p != nil && p.Ports[0] != "" {
		t.Fatalf("%+v", p)
	}
	if q := o.Request; q != nil {
		for _, r := range q.Rules {
			if (r.Issuer == "" && r.JWKSURI == "") || (r.JWKS != "" && r.JWKSURI != "") || r.Timeout < 0 {
				t.Fatalf("%+v", r)
			}
		}
	}
}

func clauseHolds(t *testing.T, c policy.Clause) {
	t.Helper()
	for _, m := range c {
		if len(m.Values)+len(m.Not) == 0 || m.At == "" {
			t.Fatalf("a match without values: %+v", m)
		}
		for _, v := range append(m.Values, m.Not...) {
			ok := v.Type == policy.Present || v.Text != ""
			switch m.Field {
			case policy.FieldSourceIP, policy.FieldRemoteIP, policy.FieldDestinationIP:
				ok = v.Type == policy.Network && v.Net.IsValid() && v.Net == v.Net.Masked()
			case policy.FieldPort:
				ok = v.Type == policy.Port
			}
			if !ok {
				t.Fatalf("%s has %+v", m.Field, v)
			}
		}
	}
}

// No file or object breaks the parser, the result satisfies the model's invariants, and parsing is deterministic.
func FuzzParse(f *testing.F) {
	files, _ := filepath.Glob(filepath.Join("testdata", "seeds", "*.yaml"))
	for _, file := range files {
		data, err := os.ReadFile(file)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(data)
	}
	f.Add([]byte(`{"apiVersion":"security.istio.io/v1","kind":"PeerAuthentication","metadata":{"name":"a"},"spec":{"selector":{"matchLabels":{"a":"b"}},"portLevelMtls":{"80":{"mode":"STRICT"}}}}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		holds(t, Options{}.ParseJSON(data, "json"))
		objects, _, err := Options{}.ParseYAML(data, "yaml")
		again, _, errAgain := Options{}.ParseYAML(data, "yaml")
		if (err != nil) != (errAgain != nil) || !reflect.DeepEqual(objects, again) {
			t.Fatalf("two readings differ: %+v, %+v", objects, again)
		}
		for _, o := range objects {
			holds(t, o)
		}
	})
}

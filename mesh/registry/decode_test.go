package registry

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/policy"
)

const (
	podJSON     = `{"metadata": {"name": "web-0", "labels": {"app": "web"}}, "status": {"podIP": "10.1.0.1"}}`
	serviceJSON = `{"metadata": {"name": "web"}, "spec": {"clusterIP": "10.0.0.1", "ports": [{"port": 80}]}}`
	sliceJSON   = `{"metadata": {"name": "web-x", "labels": {"kubernetes.io/service-name": "web"}},
		"ports": [{"port": 8080}],
		"endpoints": [{"addresses": ["10.1.0.1"], "targetRef": {"kind": "Pod", "name": "web-0"}}]}`
	ruleFields = `"metadata": {"name": "a", "namespace": "tenant"}, "spec": {"host": "own"}`
)

var strays = []string{
	`"Metadata": "x"`, `"METADATA": {"namespace": "bank", "labels": {"a": "b"}}`, `"Spec": {"host": "other"}`,
	`"ſpec": {"bad": true}`, `"Kind": 1`, `"status": 1`,
}

func TestStrayFieldsAreIgnored(t *testing.T) {
	for _, stray := range append(strays, `"name": 1`, `"mesh": {}`) {
		for _, text := range []string{"{" + ruleFields + "," + stray + "}", "{" + stray + "," + ruleFields + "}"} {
			var raw item
			if err := json.Unmarshal([]byte(text), &raw); err != nil || raw.Namespace != "tenant" {
				t.Errorf("%s: the watch sees namespace %q, error %v", text, raw.Namespace, err)
			}
			o := Decode("c", rules, []byte(text), "")
			if o.Name != (Name{"tenant", "a"}) || o.Value != "own" || o.Labels != nil {
				t.Errorf("%s: %+v", text, o)
			}
		}
	}
}

func TestFilesMayCapitalizeFields(t *testing.T) {
	for _, text := range []string{
		`{"Metadata": {"Name": "a"}, "Spec": {"host": "own"}}`,
		`{"metadata": {"name": "a"}, "Spec": {"host": "own"}}`,
		`{"metadata": {"name": "a"}, "spec": {"host": "own"}, "Spec": {"bad": true}}`,
	} {
		if o := Decode(Files, rules, []byte(text), "n"); o.Name != (Name{"n", "a"}) || o.Value != "own" {
			t.Errorf("%s: %+v", text, o)
		}
	}
}

func TestUnusedFieldsAreNotKept(t *testing.T) {
	large := strings.Repeat("x", 100_000)
	o := Decode("c", rules, fmt.Appendf(nil, `{"metadata": {"name": "a", "managedFields": [%q],
		"annotations": {"kubectl.kubernetes.io/last-applied-configuration": %[1]q}},
		"spec": {"host": "own"}, "status": %[1]q, "other": %[1]q}`, large), "n")
	if o.Value != "own" || len(o.data) > 100 || o.size > 1000 {
		t.Errorf("value %v, %d bytes kept, size %d", o.Value, len(o.data), o.size)
	}
}

func TestOversizedMetadataIsRefused(t *testing.T) {
	labels := map[string]string{}
	for i := range 2000 {
		labels[fmt.Sprint("istio.io/", i)] = "x"
	}
	for kind, text := range map[*Kind]string{
		Pods: podJSON, Services: serviceJSON, Slices: sliceJSON, rules: "{" + ruleFields + "}",
	} {
		for _, field := range []string{"labels", "annotations"} {
			var in map[string]any
			if err := json.Unmarshal([]byte(text), &in); err != nil {
				t.Fatal(err)
			}
			in["metadata"].(map[string]any)[field] = labels
			data, _ := json.Marshal(in)
			o := Decode("c", kind, data, "n")
			if len(o.Errors) != 1 || o.metadataSize() > 2*maxClosedMetadata || o.named != nil || o.data != nil ||
				o.Closed != (kind == Services || kind == rules) {
				t.Errorf("%s with large %s: %d bytes, closed %t, %v", kind.Kind, field, o.metadataSize(), o.Closed, o.Errors)
			}
		}
	}
}

func FuzzDecode(f *testing.F) {
	for _, seed := range []string{podJSON, serviceJSON, sliceJSON, `{"type": "x", "name": "a", "mesh": "m"}`, "null", "["} {
		f.Add([]byte(seed))
	}
	for _, stray := range strays {
		f.Add([]byte("{" + ruleFields + "," + stray + "}"))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		r := New([]string{"c"}, rules)
		for _, kind := range r.Kinds() {
			o := Decode("c", kind, data, "n")
			if invalid := len(o.Errors) > 0; o.Closed != (invalid && o.Value != nil) ||
				(invalid && (o.data != nil || o.named != nil || (kind == rules && !o.Closed))) {
				t.Fatalf("%s: %+v", kind.Kind, o)
			}
			r.Replace("c", kind, []*Object{o})
			r.Service(o.Name)
		}
		restarted := New([]string{"c"}, rules)
		restarted.Restore(r.Save())
		for _, o := range r.List(rules) {
			if saved := restarted.restored[o.Key]; !o.Closed && (saved == nil || saved.Value != o.Value) {
				t.Fatalf("%+v was restored as %+v", o, saved)
			}
		}
	})
}

func TestAPanicMakesOnlyItsObjectInvalid(t *testing.T) {
	kind := &Kind{Kind: "Bomb", Parse: func(*Object, []byte) (any, []policy.Problem) { panic("a bug") }}
	o := Decode("east", kind, []byte(`{"metadata": {"namespace": "tenant", "name": "a"}}`), "")
	if o.Namespace != "tenant" || !strings.Contains(fmt.Sprint(o.Errors), "a bug") {
		t.Errorf("the object is %+v", o)
	}
}

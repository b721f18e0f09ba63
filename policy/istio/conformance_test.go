package istio

import (
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/policytest"
)

// rejectedFields has the field that each of Istio's errors is about, unless the error starts with that field's name.
var rejectedFields = map[string]string{
	"Cannot set serviceAccounts with namespaces or principals": "serviceAccounts",
	`Unsupported value: "BLAH"`:                                "mode",
	"type conversion error from":                               "portLevelMtls",
	"port must be between 1-65535":                             "portLevelMtls",
	"only one of targetRefs or selector can be set":            "spec",
	"cross namespace referencing is not currently supported":   "namespace",
	"url must have scheme":                                     "jwksUri",
	"must be a valid duration greater than":                    "timeout",
}

// isAbout reports whether a problem is at the field of one of Istio's errors, or at an entry of it.
func isAbout(want string, p policy.Problem) bool {
	field := cmp.Or(rejectedFields[want], strings.TrimSuffix(strings.Fields(want)[0], ":"))
	return regexp.MustCompile(`(^|\.)` + regexp.QuoteMeta(field) + `(\[[^]]*\]|\.\d+)?$`).MatchString(p.Field)
}

// Each document with "_err" is rejected for the field that this error is about. The others are accepted.
func TestConformanceValidation(t *testing.T) {
	dir := policytest.ConformanceDir(t, "istio-validation")
	files, err := filepath.Glob(filepath.Join(dir, "*.yaml"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no files in %s: %v", dir, err)
	}
	passed := 0
	count := 0
	rejected := 0
	for _, file := range files {
		data, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		docs, err := yamldoc.Read(data)
		if err != nil {
			t.Fatalf("%s: %v", file, err)
		}
		ok := len(docs) > 0
		for _, d := range docs {
			count++
			want, object := readExpected(t, d)
			if want != "" {
				rejected++
			}
			right := len(object.Errors) == 0
			if want != "" {
				right = slices.ContainsFunc(object.Errors, func(p policy.Problem) bool { return isAbout(want, p) })
			}
			if !right {
				t.Errorf("%s: errors %v; expected %q", d.At(filepath.Base(file)), object.Errors, want)
				ok = false
			}
		}
		if ok {
			passed++
		}
	}
	fmt.Printf("conformance: %d of %d passed (istio-validation, files; in them %d documents, %d of them to be rejected)\n", passed, len(files), count, rejected)
}

// readExpected returns a document's expected error, from its "_err" field, and the object parsed without that field.
func readExpected(t *testing.T, d yamldoc.Document) (want string, object policy.Object) {
	t.Helper()
	fields := map[string]jsontext.Value{}
	if err := json.Unmarshal(d.JSON, &fields); err != nil {
		t.Fatal(err)
	}
	if v, ok := fields["_err"]; ok {
		if err := json.Unmarshal(v, &want); err != nil {
			t.Fatal(err)
		}
		delete(fields, "_err")
	}
	text, err := json.Marshal(fields)
	if err != nil {
		t.Fatal(err)
	}
	return want, Options{}.ParseJSON(text, d.At("here"))
}

// Each policy in the other directories is accepted. Policies with different specs have different models, so the parser
// drops nothing that tells them apart.
func TestConformanceInputs(t *testing.T) {
	type input struct{ source, spec string }
	byModel := map[string]input{}
	for _, dir := range []string{"istio-authz-http", "istio-authz-tcp", "istio-ambient"} {
		files, _ := filepath.Glob(filepath.Join(policytest.ConformanceDir(t, dir), "*-in.yaml"))
		if len(files) == 0 {
			t.Fatalf("no inputs in %s", dir)
		}
		for _, file := range files {
			data, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			docs, _ := yamldoc.Read(data)
			objects, others, err := Options{DefaultNamespace: "foo"}.ParseYAML(data, filepath.Base(file))
			if err != nil || len(others) > 0 || len(objects) == 0 || len(objects) != len(docs) {
				t.Fatalf("%s: %v, passed over %v, %d objects of %d", file, err, others, len(objects), len(docs))
			}
			for i, o := range objects {
				if len(o.Errors) > 0 || strings.Contains(o.Ref.String(), " /") {
					t.Fatalf("%s: %s: %v", o.Source, o.Ref, o.Errors)
				}
				model, spec := modelOf(t, o), specOf(t, docs[i])
				if twin, seen := byModel[model]; seen && twin.spec != spec {
					t.Errorf("%s and %s have the same model:\n%s\n%s", twin.source, o.Source, twin.spec, spec)
				}
				byModel[model] = input{o.Source, spec}
			}
		}
	}
}

// modelOf returns an object's model without its name and age, which would make every model distinct.
func modelOf(t *testing.T, o policy.Object) string {
	t.Helper()
	switch {
	case o.Authorization != nil:
		o.Authorization.Ref, o.Authorization.Created = policy.Ref{}, time.Time{}
	case o.Peer != nil:
		o.Peer.Ref, o.Peer.Created = policy.Ref{}, time.Time{}
	case o.Request != nil:
		o.Request.Ref, o.Request.Created = policy.Ref{}, time.Time{}
	default:
		t.Fatalf("%s has no model", o.Source)
	}
	return canonical(t, []any{o.Authorization, o.Peer, o.Request})
}

// specOf returns a document's spec, namespace and annotations in canonical form.
func specOf(t *testing.T, d yamldoc.Document) string {
	t.Helper()
	var fields struct {
		Metadata struct {
			Namespace   string            `json:"namespace"`
			Annotations map[string]string `json:"annotations"`
		} `json:"metadata"`
		Spec map[string]any `json:"spec"`
	}
	if err := json.Unmarshal(d.JSON, &fields); err != nil {
		t.Fatal(err)
	}
	fields.Metadata.Namespace = cmp.Or(fields.Metadata.Namespace, "foo")
	return strings.ReplaceAll(canonical(t, fields), `{"mode":"UNSET"}`, "{}") // the default, written out
}

func canonical(t *testing.T, value any) string {
	t.Helper()
	text, err := json.Marshal(value, json.Deterministic(true))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

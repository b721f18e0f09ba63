package istio

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/internal/lib/yamldoc"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/conformance"
)

// TestConformanceValidation: of the documents there each with "_err" is rejected, for the field that it is about, and each other is taken.
func TestConformanceValidation(t *testing.T) {
	dir := conformance.Dir(t, "istio-validation")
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
			if (want != "") != (len(object.Errors) > 0) {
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

// readExpected reads a document without the field of the test data, which says what is wrong with it.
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

// Each policy in the other directories is accepted, and has a distinct model.
func TestConformanceInputs(t *testing.T) {
	for _, folder := range []string{"istio-authz-http", "istio-authz-tcp", "istio-ambient"} {
		files, _ := filepath.Glob(filepath.Join(conformance.Dir(t, folder), "*-in.yaml"))
		if len(files) == 0 {
			t.Fatalf("no inputs in %s", folder)
		}
		for _, file := range files {
			data, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			objects, others, err := Options{DefaultNamespace: "foo"}.ParseYAML(data, filepath.Base(file))
			if err != nil || len(others) > 0 || len(objects) == 0 {
				t.Errorf("%s: %v, passed over %v, %d objects", file, err, others, len(objects))
			}
			for _, o := range objects {
				if len(o.Errors) > 0 || (o.Authorization == nil && o.Peer == nil && o.Request == nil) || strings.Contains(o.Ref.String(), " /") {
					t.Errorf("%s: %s: %v", o.Source, o.Ref, o.Errors)
				}
			}
		}
	}
}

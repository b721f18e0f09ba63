package audit

import (
	"encoding/json"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// TestEveryFieldIsBounded sets the fields by reflection, so that it fails for a new one without a limit.
func TestEveryFieldIsBounded(t *testing.T) {
	long := strings.Repeat("<", 100_000) // JSON takes six bytes for each
	var r, got Record
	for _, v := range []reflect.Value{reflect.ValueOf(&r).Elem(), reflect.ValueOf(&r.Requester).Elem()} {
		for i := range v.NumField() {
			if f := v.Field(i); f.Kind() == reflect.String {
				f.SetString(long)
			} else if f.Type() == reflect.TypeFor[[]string]() {
				f.Set(reflect.ValueOf(slices.Repeat([]string{long}, 100)))
			}
		}
	}
	path := filepath.Join(t.TempDir(), "audit.jsonl")
	if err := open(t, path).Append(r); err != nil {
		t.Fatal(err)
	}
	line, _ := os.ReadFile(path)
	if err := json.Unmarshal(line, &got); err != nil || len(line) > MaxLine {
		t.Errorf("the line has %d bytes: %v", len(line), err)
	}
	if !strings.HasSuffix(got.Detail, "<... (100000 bytes)") || r.Audiences[0] != long {
		t.Error("the record does not say that it was shortened, or the caller's was changed")
	}
}

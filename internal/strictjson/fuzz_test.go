package strictjson

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// The streaming reader accepts only files that Kept accepts, and finds the same objects in them.
func FuzzEachObject(f *testing.F) {
	for _, seed := range []string{
		`{"format":1,"objects":[{"a":1},{}]}`, `{"objects":null,"format":1}`, `{"objects":[{"a":1}],"format":2}`,
		`{"format":1,"objects":[{"a":1},{"b":1}]}`, `{"format":1,"objects":[{"a":1}]}}`, `{"format":1,"objects":[{"a":1}`,
	} {
		f.Add([]byte(seed))
	}
	type object struct{ A int }
	file := filepath.Join(f.TempDir(), "objects.json")
	f.Fuzz(func(t *testing.T, data []byte) {
		if err := os.WriteFile(file, data, 0o600); err != nil {
			t.Fatal(err)
		}
		var got []object
		err := EachObject(file, len(data), "format", 1, func(o object) { got = append(got, o) })
		var want struct {
			Format  int      `json:"format"`
			Objects []object `json:"objects"`
		}
		wantErr := Kept(data, len(data), 1, &want, &want.Format)
		if (err != nil && got != nil) || (err == nil && (wantErr != nil || !slices.Equal(got, want.Objects))) {
			t.Errorf("got %v, %v; want %v, %v", got, err, want.Objects, wantErr)
		}
		if written, _ := json.Marshal(want); wantErr == nil && bytes.Equal(written, data) && err != nil {
			t.Errorf("refused a file as it is written: %v", err)
		}
	})
}

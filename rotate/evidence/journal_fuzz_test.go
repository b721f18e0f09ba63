package evidence

import (
	"bytes"
	"encoding/base64"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"

	"github.com/chancery-project/chancery/ca/keys"
)

// Whatever bytes follow a journal's records, reading it returns exactly those records or an error.
func FuzzJournal(f *testing.F) {
	sealer, err := keys.ParseSealer(base64.StdEncoding.EncodeToString(make([]byte, 32)), "test")
	if err != nil {
		f.Fatal(err)
	}
	j := &journal{file: filepath.Join(f.TempDir(), "consumers.journal"), sealer: sealer}
	records := slices.Repeat([]journalRecord{{Consumer: 1, Released: true}}, recordsPerLine+1)
	var written bytes.Buffer
	err = j.encode(records, &written, new(int))
	lines := written.Bytes()
	if err != nil {
		f.Fatal(err)
	}
	for _, seed := range []string{
		"", "\n", string(lines[:100]), "00 []\n", `[{"Consumer":2}]`,
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, tail []byte) {
		if err := os.WriteFile(j.file, slices.Concat(lines, tail), 0o600); err != nil {
			t.Fatal(err)
		}
		var got []journalRecord
		err := j.read(func(line []journalRecord) { got = append(got, line...) })
		torn := !bytes.Contains(tail, []byte("\n"))
		if torn != (err == nil) || (torn && !reflect.DeepEqual(got, records)) {
			t.Errorf("got %d records, %v", len(got), err)
		}
	})
}

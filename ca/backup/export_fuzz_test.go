package backup

import (
	"bytes"
	"encoding/base64"
	"testing"

	"github.com/chancery-project/chancery/ca/keys"
)

// A backup that was not made with the sealing key is refused, for the same reason with or without compression.
func FuzzOpen(f *testing.F) {
	sealer, err := keys.ParseSealer(base64.StdEncoding.EncodeToString(make([]byte, 32)), "test")
	if err != nil {
		f.Fatal(err)
	}
	for _, seed := range []string{
		`{"export":{"kind":"chancery state export","format":1},"mac":"AA=="}`,
		"\xff\xfe{\x00}\x00", "H4sIAAAA", "\x1f\x8b\x08", "",
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		_, _, want := OpenExport(data, sealer)
		if want == nil {
			t.Fatal("accepted a forged export")
		}
		if doc, err := UnverifiedDocument(data); (doc == nil) == (err == nil) {
			t.Errorf("Unverified returned %v and %v", doc, err)
		}
		compressed, err := Compress(data)
		if err != nil {
			t.Fatal(err)
		}
		_, _, got := OpenExport(compressed, sealer)
		if got == nil || (got.Error() != want.Error() && !bytes.HasPrefix(data, compressed[:2])) {
			t.Errorf("compressed: got %v, want %v", got, want)
		}
	})
}

package backup

import (
	"encoding/base64"
	"strings"
	"testing"
)

// The MAC of an export covers its text, which may have any character.
func TestDecodingKeepsEveryCharacter(t *testing.T) {
	const export = "{\"hint\":\"a\u00a0b\"}"
	if got, err := decode([]byte(export)); err != nil || string(got) != export {
		t.Errorf("got %q, %v; want %q", got, err, export)
	}
}

// The backup job overwrites a backup that UnverifiedDocument rejects, so it must read every form that can be restored.
func TestUnverifiedReadsEverySavedForm(t *testing.T) {
	export := `{"export":{"document":"` + base64.StdEncoding.EncodeToString([]byte(`{"document":{"version":7}}`)) + `"}}`
	utf16 := "\xff\xfe" + strings.Join(strings.Split(export, ""), "\x00") + "\x00"
	for _, plain := range []string{export, "\ufeff" + export + "\r\n", utf16} {
		compressed, err := Compress([]byte(plain))
		if err != nil {
			t.Fatal(err)
		}
		for _, data := range [][]byte{[]byte(plain), compressed} {
			if doc, err := UnverifiedDocument(data); err != nil || doc.Version != 7 {
				t.Errorf("Unverified(%q) = %v, %v; want version 7", data, doc, err)
			}
		}
	}
}

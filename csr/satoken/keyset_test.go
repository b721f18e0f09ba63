package satoken

import (
	"testing"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"

	"github.com/chancery-project/chancery/csr/satoken/tokentest"
)

func TestKeySetSavedOnWindows(t *testing.T) {
	for _, e := range []encoding.Encoding{unicode.UTF8BOM, unicode.UTF16(unicode.LittleEndian, unicode.UseBOM)} {
		data, _ := e.NewEncoder().Bytes(append(tokentest.KeySet(t, "p256"), "\r\n"...))
		if set, _, err := parseKeySet(data); err != nil || len(set) != 1 || set[0].id != "p256" {
			t.Errorf("%v: got %v, %v", e, set, err)
		}
	}
}

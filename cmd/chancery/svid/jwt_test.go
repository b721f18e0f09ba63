package svid

import (
	"strings"
	"testing"
)

func TestReadToken(t *testing.T) {
	for input, want := range map[string]string{
		"a.b.c":                  "a.b.c",
		"\ufeffBearer a.b.c\r\n": "a.b.c",
		"\xff\xfea\x00.\x00b\x00.\x00c\x00\r\x00\n\x00": "a.b.c", // from PowerShell
		"":             "",
		"a.b.c\nd.e.f": "",
	} {
		if got, err := readToken(t.Context(), strings.NewReader(input)); got != want || (err == nil) != (want != "") {
			t.Errorf("%q: got %q, %v; want %q", input, got, err, want)
		}
	}
}

package infile

import (
	"io"
	"strings"
	"testing"
	"testing/iotest"
)

func TestOnlyAByteOrderMarkChangesText(t *testing.T) {
	for data, want := range map[string]string{
		"":                         "",
		"a":                        "a",
		"a\u00a0b\r\n":             "a\u00a0b\r\n",
		"a\x00b\x00":               "a\x00b\x00",
		"caf\xe9":                  "caf\xe9",
		"\ufeff":                   "",
		"\ufeffcafé":               "café",
		"\xff\xfea\x00\xe9\x00":    "aé",
		"\xfe\xff\x00a\x00\xe9":    "aé",
		"\xff\xfea\x00b":           "a\ufffd",
		"\xff\xfe\x00\xd8\x00\xd8": "\ufffd\ufffd",
	} {
		if got := Text([]byte(data)); got != want {
			t.Errorf("Text(%q) = %q, want %q", data, got, want)
		}
		got, err := io.ReadAll(TextReader(iotest.OneByteReader(strings.NewReader(data))))
		if err != nil || string(got) != want {
			t.Errorf("reading %q: got %q, %v; want %q", data, got, err, want)
		}
	}
}

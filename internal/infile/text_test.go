package infile

import (
	"errors"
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
		"caf\xe9":                  "caf\xe9",
		"\ufeff":                   "",
		"\ufeffcafé":               "café",
		"\xff\xfea\x00\xe9\x00":    "aé",
		"\xfe\xff\x00a\x00\xe9":    "aé",
		"\xff\xfea\x00b":           "a\ufffd",
		"\xff\xfe\x00\xd8\x00\xd8": "\ufffd\ufffd",
	} {
		if got, err := Text([]byte(data)); err != nil || got != want {
			t.Errorf("Text(%q) = %q, %v; want %q", data, got, err, want)
		}
		got, err := io.ReadAll(TextReader(iotest.OneByteReader(strings.NewReader(data))))
		if err != nil || string(got) != want {
			t.Errorf("reading %q: got %q, %v; want %q", data, got, err, want)
		}
	}
}

func TestTextWithNULBytesIsRefused(t *testing.T) {
	long := strings.Repeat("line\n", 10_000)
	for name, data := range map[string]string{
		"UTF-16LE without a mark":  "a\x00b\x00",
		"UTF-16BE without a mark":  "\x00a\x00b",
		"UTF-16 appended to ASCII": long + "a\x00\r\x00\n\x00",
		"after the mark of UTF-8":  "\ufeffa\x00",
		"UTF-32":                   "\xff\xfe\x00\x00a\x00\x00\x00",
		"one byte":                 "\x00",
	} {
		if got, err := Text([]byte(data)); !errors.Is(err, ErrNUL) || got != "" {
			t.Errorf("%s: got %.20q, %v", name, got, err)
		}
		if _, err := io.ReadAll(TextReader(strings.NewReader(data))); !errors.Is(err, ErrNUL) {
			t.Errorf("%s, as a stream: got %v", name, err)
		}
	}
	if got, err := Text([]byte(long)); err != nil || got != long {
		t.Errorf("a long text has %d of %d bytes: %v", len(got), len(long), err)
	}
}

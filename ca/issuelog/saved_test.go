package issuelog_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/ca/issuelog"
)

func TestCopiesAreReadAsTheyWereSigned(t *testing.T) {
	const signed = "origin\n1\nroot\n\nsignature\n"
	path := filepath.Join(t.TempDir(), "copy")
	read := func(text string) (string, error) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		data, err := issuelog.ReadCopy(path)
		return string(data), err
	}
	for name, text := range map[string]string{
		"unchanged":        signed,
		"no final newline": strings.TrimSpace(signed),
		"BOM and CRLF":     "\ufeff" + strings.ReplaceAll(signed, "\n", "\r\n"),
		"CR":               strings.ReplaceAll(signed, "\n", "\r"),
		"indented":         strings.ReplaceAll("\n"+signed, "\n", "\n  "),
		"UTF-16":           "\xff\xfe" + strings.Join(strings.Split(signed, ""), "\x00") + "\x00",
	} {
		if got, err := read(text); got != signed {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
	if _, err := read("\r\n"); err == nil || !strings.HasSuffix(err.Error(), "copy is empty") {
		t.Errorf("an empty file: got %v", err)
	}
}

package process

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/text"
)

// CheckFormat checks the value of --output.
func CheckFormat(got string, known ...string) error {
	if slices.Contains(known, got) {
		return nil
	}
	return fmt.Errorf("invalid --output %q; use %s", got, strings.Join(known, ", "))
}

// WriteJSON prints a value as indented JSON.
func WriteJSON(out io.Writer, v any) error {
	enc := json.NewEncoder(out)
	enc.SetIndent("", "  ")
	return enc.Encode(v)
}

// Printable replaces non-printable characters, such as terminal escapes, in untrusted text.
func Printable(s string) string {
	return text.ReplaceUnprintable(s, '\uFFFD')
}

// WriteAddrFile atomically writes the addresses that a process listens on. An empty path writes nothing.
func WriteAddrFile(path, content string) error {
	if path == "" {
		return nil
	}
	if err := ReplaceFile(path, []byte(content), 0o644); err != nil {
		return fmt.Errorf("addrFile: %w", err)
	}
	return nil
}

// ReplaceFile atomically writes a file with the given mode, regardless of the umask. Commands hold no lock, so
// several may write the file at once; the last one wins.
func ReplaceFile(path string, data []byte, mode os.FileMode) error {
	if err := durable.ReplaceShared(path, data, mode); err != nil {
		return fmt.Errorf("writing %s: %w", path, err)
	}
	return nil
}

// Quote protects a word of a suggested command from the shell.
func Quote(word string) string {
	if word != "" && !strings.ContainsAny(word, " \t\n\\\"'`$&;|<>()[]{}*?#!") {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

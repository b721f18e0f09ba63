package keys

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestSecretsAsEditorsSaveThem(t *testing.T) {
	path := filepath.Join(t.TempDir(), "secret")
	write := func(text string) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, text := range []string{"a b", "a b\r\n", "\xef\xbb\xbfa b\r\n", "\xff\xfea\x00 \x00b\x00\r\x00\n\x00", "\xfe\xff\x00a\x00 \x00b"} {
		write(text)
		if got, err := ReadSecret("secret", path); got != "a b" {
			t.Errorf("%q: got %q, %v", text, got, err)
		}
	}
	marked := "\xef\xbb\xbf" + strings.Repeat("x", minPassphrase)
	write(marked + "\n")
	if got, err := (&Files{config: FilesConfig{PassphraseFile: path}}).passphrase(); got != marked {
		t.Errorf("the passphrase of stored keys has changed to %q: %v", got, err)
	}
}

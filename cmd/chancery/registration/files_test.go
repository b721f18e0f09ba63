package registration

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/machine/regfile"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func directoryOf(t *testing.T, files ...string) string {
	dir := t.TempDir()
	for i, text := range files {
		pkitest.Must(0, os.WriteFile(filepath.Join(dir, fmt.Sprint(i, ".json")), []byte(text), 0o600))
	}
	return dir
}

func readDirectory(dir string) (*regfile.File, error) {
	files, err := expand([]string{dir})
	if err != nil {
		return nil, err
	}
	return (&applyFlags{files: files}).read(nil, nil)
}

func TestADirectoryIsOneInput(t *testing.T) {
	const entry = `{"entries": [{"entry_id": %q, "spiffe_id": "spiffe://td%s", "parent_id": "spiffe://td%s",
		"selectors": [{"type": %q, "value": %q}]}]}`
	const agent = "/spire/agent/join_token/abc"
	dir := directoryOf(t, fmt.Sprintf(entry, "b", "/backup", "/host1", "unix", "uid:5"),
		fmt.Sprintf(entry, "n", "/host1", agent, "spiffe_id", "spiffe://td"+agent),
		fmt.Sprintf(entry, "a", "/web", "/host1", "unix", "uid:5"))
	pkitest.Must(0, os.Symlink("gone", filepath.Join(dir, ".#editor's lock")))
	got := ""
	for _, e := range pkitest.Must(readDirectory(dir)).Entries {
		got += strings.TrimPrefix(e.Source, dir) + " on " + e.Registration.Machine + ";"
	}
	if got != "/2.json, entry a (/web) on host1;/0.json, entry b (/backup) on host1;" {
		t.Error(got)
	}

	pkitest.Must(0, os.Symlink("gone", filepath.Join(dir, "team")))
	many := "[" + strings.Repeat(`{"id": "/a"},`, adminv1.MaxEntries/2) + `{"id": "/a"}]`
	large := "[]" + strings.Repeat(" ", regfile.MaxSize/2)
	for want, dir := range map[string]string{
		"team: no such file": dir, "the limit is": directoryOf(t, many, many), "larger than": directoryOf(t, large, large),
	} {
		if _, err := readDirectory(dir); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

package yamldoc

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// Subdirectories and symlinks are followed, as a ConfigMap volume needs. Hidden entries are skipped, and a symlink
// cycle terminates.
func TestFiles(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, name := range []string{"p/a.yaml", "p/notes.txt", "p/.draft.yaml", "p/team/deny.yml", "p/..1/b.json", "p/..1/shop/c.yaml"} {
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, nil, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	for link, to := range map[string]string{"p/..data": "..1", "p/b.json": "..data/b.json", "p/shop": "..data/shop", "p/team/up": "..", "p/lost.yaml": "nothing", "current": "p/..1"} {
		if err := os.Symlink(to, link); err != nil {
			t.Fatal(err)
		}
	}
	for path, want := range map[string]string{
		"p":           "p/a.yaml p/b.json p/lost.yaml p/shop/c.yaml p/team/deny.yml",
		"current":     "current/b.json current/shop/c.yaml",
		"p/notes.txt": "p/notes.txt",
	} {
		if got, err := Files(path); err != nil || strings.Join(got, " ") != want {
			t.Errorf("%s: got %v, %v; want %s", path, got, err, want)
		}
	}
	if _, err := Files("q"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("what is not there: %v", err)
	}
}

// TestFilesPassesOverNothingUnknown checks that a broken symlink or a non-regular file is an error. Skipping it would
// look as if its policies had been deleted.
func TestFilesPassesOverNothingUnknown(t *testing.T) {
	for want, create := range map[string]func() error{
		"team is a broken symlink":           func() error { return os.Symlink("unmounted", "team") },
		"loop is a broken symlink":           func() error { return os.Symlink("loop", "loop") },
		"deny.yaml should be a regular file": func() error { return syscall.Mkfifo("deny.yaml", 0o600) },
	} {
		t.Chdir(t.TempDir())
		if err := create(); err != nil {
			t.Fatal(err)
		}
		if got, err := Files("."); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, %v; want %s", got, err, want)
		}
	}
}

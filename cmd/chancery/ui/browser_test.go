package ui

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestTheTokenIsNotInTheBrowsersArguments(t *testing.T) {
	const url = "http://127.0.0.1:1/login?token=SECRET"
	var file string
	original := opener
	t.Cleanup(func() { opener = original })
	opener = func(name string) *exec.Cmd {
		file = name
		return exec.Command(filepath.Join(t.TempDir(), "no-browser"))
	}
	failed := make(chan error)
	cleanup := openBrowser(url, func(err error) { failed <- err })
	if err := <-failed; !strings.Contains(err.Error(), "no-browser") {
		t.Errorf("the failure is %v", err)
	}
	if args := strings.Join(original(file).Args, " "); strings.Contains(args, "SECRET") {
		t.Errorf("the arguments are %s", args)
	}
	if page, err := os.ReadFile(file); err != nil || !strings.Contains(string(page), url) {
		t.Errorf("the file holds %q: %v", page, err)
	}
	if info, err := os.Stat(file); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the file is not private: %v, %v", info, err)
	}
	cleanup()
	if _, err := os.Stat(filepath.Dir(file)); !os.IsNotExist(err) {
		t.Errorf("the directory was not removed: %v", err)
	}
}

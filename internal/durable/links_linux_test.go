package durable_test

import (
	"errors"
	"os"
	"testing"

	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/internal/testenv"
)

func TestRootFollowsNoLinkOfAnotherUser(t *testing.T) {
	testenv.NeedRoot(t)
	t.Chdir(t.TempDir())
	if err := errors.Join(
		os.Mkdir("private", 0o700), os.WriteFile("private/file", []byte("secret"), 0o600), os.Mkdir("home", 0o755),
		os.Symlink("../private", "home/dir"), os.Symlink("../private/file", "home/log"),
		os.Symlink("../private/file", "home/state.new"), os.Chown("home", 1, 1), os.Lchown("home/dir", 1, 1),
		os.Lchown("home/log", 1, 1), os.Lchown("home/state.new", 1, 1),
	); err != nil {
		t.Fatal(err)
	}
	if err := durable.Replace("home/state", []byte("new"), 0o644); err != nil {
		t.Errorf("with a link in place of the temporary file: %v", err)
	}
	_, open := durable.OpenFile("home/log", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	for i, err := range []error{
		open, durable.Replace("home/dir/file", nil, 0o644), durable.CreateNew("home/dir/new", nil, 0o644),
		durable.MakeDirs("home/dir"), durable.MakeDirs("home/dir/a/b"), durable.RemoveFile("home/dir/file"),
		durable.RemoveTree("home/dir/file"), durable.RenameFile("home/state", "home/dir/file"),
		durable.RenameFree("home/dir/file", "home/new"), durable.LinkFile("home/dir/file", "home/new"),
		durable.SyncDirectory("home/dir"),
	} {
		if !errors.Is(err, sys.ErrOtherUsersLink) {
			t.Errorf("operation %d: %v", i, err)
		}
	}
	entries, _ := os.ReadDir("private")
	if data, err := os.ReadFile("private/file"); string(data) != "secret" || len(entries) != 1 {
		t.Errorf("root's directory has %v, and its file %q, %v", entries, data, err)
	}
}

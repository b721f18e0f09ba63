package sys

import (
	"errors"
	"io/fs"
	"os"
	"testing"
)

func wantOwner(t *testing.T, uid uint32, paths ...string) {
	t.Helper()
	for _, path := range paths {
		info, err := os.Lstat(path)
		must(t, err)
		if id, _ := IDOf(info); id.UID != uid || id.GID != uid {
			t.Errorf("%s belongs to %d:%d, want %d", path, id.UID, id.GID, uid)
		}
	}
}

func TestRootGivesNewStateToTheOwnerOfTheDirectory(t *testing.T) {
	site(t)
	must(t, WriteFile("home/before", nil, 0o600), os.Mkdir("etc", 0o755))
	KeepOwner("home/state", "etc/state.key", "srv/logs/issued", "")
	must(t, MkdirAll("home/state/sub", 0o700), MkdirAll("srv/logs/issued/tile", 0o700), Mkdir("home/state2", 0o700))
	given := []string{"home/state/db", "home/state/sub/db", "etc/state.key", "etc/state.key.new", "srv/logs/issued/a"}
	kept := []string{"home/before", "home/export", "home/state2/db", "etc/other", "srv/logs/other"}
	for _, path := range append(given, kept...) {
		must(t, WriteFile(path, []byte("text"), 0o600))
	}
	wantOwner(t, otherUser, append(given, "home/state", "home/state/sub", "srv", "srv/logs/issued/tile")...)
	wantOwner(t, 0, append(kept, "home/state2", "etc")...)
	if _, err := OpenFile(given[0], os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600); !errors.Is(err, fs.ErrExist) {
		t.Errorf("creating an existing file: %v", err)
	}
}

func TestRootKeepsItsFilesInADirectoryOfEveryone(t *testing.T) {
	site(t)
	must(t, os.Chmod("home", 0o777|fs.ModeSticky))
	KeepOwner("home")
	must(t, WriteFile("home/key", nil, 0o600))
	wantOwner(t, 0, "home/key")
}

func TestLinksGetTheOwnerNoneOfRootsFiles(t *testing.T) {
	site(t)
	KeepOwner("home")
	link(t, "../private/file", "home/existing", otherUser)
	link(t, "../private/new", "home/dangling", otherUser)
	link(t, "../private", "home/dir", otherUser)
	for _, path := range []string{"home/existing", "home/dangling", "home/dir/new"} {
		if err := WriteFile(path, nil, 0o600); !errors.Is(err, ErrOtherUsersLink) {
			t.Errorf("%s: %v", path, err)
		}
	}
	if err := MkdirAll("home/dir/new", 0o700); !errors.Is(err, ErrOtherUsersLink) {
		t.Errorf("a directory: %v", err)
	}
	must(t, os.Link("private/file", "home/hard"), os.MkdirAll("home/moved/secret", 0o700), giveDirectory("home/moved"))
	f, err := OpenFile("home/hard", os.O_RDWR|os.O_CREATE, 0o600)
	must(t, err, f.Close())
	wantOwner(t, 0, "private", "private/file", "home/moved")
	wantUntouched(t)
}

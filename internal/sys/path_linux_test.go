package sys

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/chancery-project/chancery/internal/testenv"
)

const otherUser = 54321

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// site enters a directory with private/file, which is root's, and home, which is another user's.
func site(t *testing.T) {
	testenv.NeedRoot(t)
	t.Chdir(t.TempDir())
	must(t, os.Mkdir("private", 0o700), os.WriteFile("private/file", []byte("secret"), 0o600),
		os.Mkdir("home", 0o755), os.Chown("home", otherUser, otherUser))
}

func link(t *testing.T, target, name string, owner int) {
	must(t, os.Symlink(target, name), os.Lchown(name, owner, owner))
}

func wantUntouched(t *testing.T) {
	t.Helper()
	entries, _ := os.ReadDir("private")
	data, _ := os.ReadFile("private/file")
	if info, err := os.Stat("private/file"); len(entries) != 1 || string(data) != "secret" || info.Mode() != 0o600 {
		t.Errorf("root's directory has %v, and its file %q, %v", entries, data, err)
	}
}

func TestRootFollowsNoLinkOfAnotherUser(t *testing.T) {
	for name, prepare := range map[string]func() error{
		"their directory":  func() error { return nil },
		"world-writable":   func() error { return errors.Join(os.Chown("home", 0, 0), os.Chmod("home", 0o777)) },
		"sticky directory": func() error { return errors.Join(os.Chown("home", 0, 0), os.Chmod("home", 0o777|fs.ModeSticky)) },
	} {
		t.Run(name, func(t *testing.T) {
			site(t)
			must(t, prepare(), os.WriteFile("own", nil, 0o600))
			link(t, "../private", "home/dir", otherUser)
			link(t, "../private/file", "home/file", otherUser)
			link(t, "../private/new", "home/dangling", otherUser)
			link(t, "home/dir", "indirect", 0)
			_, read := OpenFile("home/file", os.O_RDONLY, 0)
			for i, err := range []error{
				read, WriteFile("home/file", nil, 0o600), WriteFile("home/dangling", nil, 0o600),
				WriteFile("home/dir/file", nil, 0o600), WriteFile("indirect/file", nil, 0o600),
				Remove("home/dir/file"), RemoveAll("home/dir/file"), Mkdir("home/dir/new", 0o700),
				MkdirAll("home/dir", 0o700), MkdirAll("home/dir/a/b", 0o700), ChmodSocket("home/dir/file", 0o666),
				Between("own", "home/dir/file", os.Rename), Between("home/dir/file", "stolen", os.Link),
			} {
				if !errors.Is(err, ErrOtherUsersLink) {
					t.Errorf("operation %d: %v", i, err)
				}
			}
			if err := ChmodSocket("home/file", 0o666); err == nil {
				t.Error("a link passed for a socket")
			}
			wantUntouched(t)
		})
	}
}

func TestDirectoryThatIsReplacedDuringAnOperation(t *testing.T) {
	site(t)
	must(t, os.Mkdir("home/dir", 0o700), os.WriteFile("home/dir/file", nil, 0o600))
	must(t, At("home/dir/file", func(name string) error {
		must(t, os.Rename("home/dir", "home/moved"))
		link(t, "../private", "home/dir", otherUser)
		return os.Remove(name)
	}))
	wantUntouched(t)
	err := Remove("home/moved/file")
	if e, ok := errors.AsType[*fs.PathError](err); !ok || e.Path != "home/moved/file" || !errors.Is(e, fs.ErrNotExist) {
		t.Errorf("removing the file again: %v", err)
	}
}

func TestRootFollowsTrustedLinks(t *testing.T) {
	site(t)
	private, err := filepath.Abs("private")
	must(t, err, os.MkdirAll("volume/..2026", 0o755), os.Chmod("volume", 0o777|fs.ModeSticky))
	link(t, "..2026", "volume/..data", 0) // as the kubelet makes them
	link(t, "..data/token", "volume/token", 0)
	link(t, private, "run", 0)
	link(t, "private", "unpacked", otherUser) // only root can change this directory
	link(t, "loop", "loop", 0)
	must(t, WriteFile("volume/token", []byte("a"), 0o600), MkdirAll("run/a/b", 0o700), Remove("unpacked/a/b"),
		Remove("volume/..2026/token"), RemoveAll("run/a"), RemoveAll("absent/a"), MkdirAll("home/a/b", 0o700))
	wantUntouched(t)
	if err := WriteFile("loop", nil, 0o600); err == nil {
		t.Error("a loop of links was opened")
	}

	r, w, err := os.Pipe() // like /dev/stdout
	must(t, err)
	defer r.Close()
	defer w.Close()
	link(t, fmt.Sprint("/proc/self/fd/", w.Fd()), "stdout", 0)
	must(t, WriteFile("stdout", []byte("a"), 0o600))

	l, err := net.Listen("unix", "home/socket")
	must(t, err)
	defer l.Close()
	must(t, ChmodSocket("home/socket", 0o666))
	if info, err := os.Stat("home/socket"); err != nil || info.Mode().Perm() != 0o666 {
		t.Errorf("the socket is %v, %v", info, err)
	}
}

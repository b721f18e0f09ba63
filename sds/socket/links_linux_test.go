package socket_test

import (
	"errors"
	"net"
	"os"
	"testing"

	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/sds/socket"
)

func TestRootListensInAnotherUsersDirectory(t *testing.T) {
	testenv.NeedRoot(t)
	t.Chdir(t.TempDir())
	if err := errors.Join(os.Mkdir("private", 0o700), os.Mkdir("home", 0o755), os.Chown("home", 1, 1),
		os.Symlink("../private", "home/link"), os.Lchown("home/link", 1, 1)); err != nil {
		t.Fatal(err)
	}
	if _, err := socket.Listen("home/link/a.sock"); !errors.Is(err, sys.ErrOtherUsersLink) {
		t.Errorf("through the user's link: %v", err)
	}
	const path = "home/dir/a.sock"
	l, err := socket.Listen(path)
	if err != nil {
		t.Fatal(err)
	}
	if conn, err := net.Dial("unix", l.Addr().String()); err != nil || conn.Close() != nil {
		t.Errorf("connecting to %s: %v", l.Addr(), err)
	}
	if err := errors.Join(l.Close(), os.Remove(path+".lock"), os.Remove("home/dir"), os.Remove("private")); err != nil {
		t.Errorf("files were left behind: %v", err)
	}
}

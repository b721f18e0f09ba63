package svidfiles

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// TestOwnerOfTheDirectoryCannotRedirectRoot replaces the sets, or the directory itself, before each step of a write.
func TestOwnerOfTheDirectoryCannotRedirectRoot(t *testing.T) {
	testenv.NeedRoot(t)
	linkTo := func(target, name string) error { return errors.Join(os.Symlink(target, name), os.Lchown(name, 1, 1)) }
	for name, c := range map[string]struct {
		pattern, secret string
		replace         func(secret, name string) error
	}{
		"a link out of the directory": {"home/tls/..set-*", "private", linkTo},
		"a link within the directory": {"home/tls/..set-*", "home/tls/private",
			func(_, name string) error { return linkTo("private", name) }},
		"a link for the directory": {"home/tls", "private", linkTo},
		"a FIFO":                   {"home/tls/..set-*", "private", func(_, n string) error { return syscall.Mkfifo(n, 0o600) }},
	} {
		for at, steps := 0, 1; at < steps; at++ {
			top := t.TempDir()
			secret := filepath.Join(top, c.secret)
			d := newDirectory(t, filepath.Join(top, "home/tls"), pkitest.Must(ParseAccess("", "", "1")))
			must(t, errors.Join(os.MkdirAll(d.path, 0o755), os.Chown(d.path, 1, 1), os.Chown(filepath.Dir(d.path), 1, 1),
				os.Mkdir(secret, 0o700), os.WriteFile(filepath.Join(secret, "file"), nil, 0o644)))
			steps = 0
			restore := durable.Inject(top, func(s durable.Step, do func(int) error) (err error) {
				if s.Kind != durable.Sync && s.Kind != durable.SyncDir {
					err = do(-1)
				}
				if steps++; steps-1 == at {
					for _, path := range pkitest.Must(filepath.Glob(filepath.Join(top, c.pattern))) {
						must(t, errors.Join(os.Rename(path, path+".moved"), c.replace(secret, path)))
					}
				}
				return err
			})
			// they may fail
			_ = d.write(setOf("a"))
			_ = d.markReloaded()
			_ = d.write(setOf("a"))
			restore()
			info := pkitest.Must(os.Stat(secret))
			if id, _ := sys.IDOf(info); info.Mode() != fs.ModeDir|0o700 || id.GID != 0 {
				t.Errorf("%s after step %d: root's directory has mode %v and group %d", name, at, info.Mode(), id.GID)
			}
			wantNames(t, secret, "file")
		}
	}
}

func TestRenamedDirectoryIsNotOpenedUp(t *testing.T) {
	top := t.TempDir()
	must(t, errors.Join(os.Chmod(top, 0o777), os.MkdirAll(filepath.Join(top, "private", "secret"), 0o700)))
	d := newDirectory(t, filepath.Join(top, "tls"), pkitest.Must(ParseAccess("0644", "", "")))
	defer durable.Inject(top, func(s durable.Step, _ func(int) error) error {
		return os.Rename(filepath.Join(top, "private"), s.Path) // as if right after the mkdir
	})()
	wantError(t, d.open(), "was replaced by another process")
	if mode := pkitest.Must(os.Stat(d.path)).Mode().Perm(); mode != 0o700 {
		t.Errorf("the directory has mode %v", mode)
	}
}

func TestPIDFileIsNotAnotherUsersLink(t *testing.T) {
	testenv.NeedRoot(t)
	t.Chdir(t.TempDir())
	must(t, errors.Join(os.WriteFile("roots.pid", []byte("12345\n"), 0o644), os.Mkdir("run", 0o755),
		os.Chown("run", 1, 1), os.Symlink("../roots.pid", "run/web.pid"), os.Lchown("run/web.pid", 1, 1)))
	if pid, _, err := readPID("run/web.pid"); !errors.Is(err, sys.ErrOtherUsersLink) {
		t.Errorf("got %d, %v", pid, err)
	}
}

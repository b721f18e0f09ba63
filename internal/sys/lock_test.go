//go:build unix

package sys

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestUnlockReleasesALockThatAChildShares(t *testing.T) {
	open := func(path string) *os.File {
		f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { f.Close() })
		return f
	}
	path := filepath.Join(t.TempDir(), "lock")
	first := open(path)
	second := open(path)
	if err := TryLock(first); err != nil {
		t.Fatal(err)
	}
	inherited, err := unix.Dup(int(first.Fd())) // as after a fork
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(inherited)
	if err := TryLock(second); !errors.Is(err, ErrLocked) {
		t.Fatalf("while it is locked: %v", err)
	}
	if err := errors.Join(Unlock(first), TryLock(second)); err != nil {
		t.Error(err)
	}
}

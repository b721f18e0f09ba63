package agent

import (
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func TestRemovedSocketIsCreatedAgain(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir := filepath.Join(t.TempDir(), "run")
	path := filepath.Join(dir, "a.sock")
	logger := slog.New(slog.DiscardHandler)
	k, err := keepSocket(path, path+".lock")
	check(err)
	defer k.Close()
	accepted := make(chan error, 1)
	go func() {
		for {
			c, err := k.Accept()
			if accepted <- err; err != nil {
				return
			}
			c.Close()
		}
	}()
	connect := func() {
		t.Helper()
		k.restore(logger)
		check(k.ready())
		c, err := net.Dial("unix", path)
		check(err)
		defer c.Close()
		check(<-accepted)
	}
	connect()
	check(os.RemoveAll(dir))
	connect()

	check(os.RemoveAll(dir))
	check(os.Symlink("nowhere/run", dir))
	if k.restore(logger); k.ready() == nil {
		t.Error("the agent is ready without a socket")
	}
	check(os.Remove(dir))
	connect()

	check(k.Close())
	if err := <-accepted; !errors.Is(err, net.ErrClosed) {
		t.Errorf("Accept after Close: %v", err)
	}
	k.restore(logger)
	if _, err := os.Lstat(path); err == nil {
		t.Error("the socket exists after Close")
	}
}

func TestSocketIsReachableUnderAnyUmask(t *testing.T) {
	top := t.TempDir()
	path := filepath.Join(top, "run", "chancery", "a.sock")
	before := syscall.Umask(0o077)
	k, err := keepSocket(path, path+".lock")
	syscall.Umask(before)
	if err != nil {
		t.Fatal(err)
	}
	defer k.Close()
	for dir := filepath.Dir(path); dir != top; dir = filepath.Dir(dir) {
		if info, err := os.Stat(dir); err != nil || info.Mode().Perm() != 0o755 {
			t.Errorf("%s: %v, %v", dir, info, err)
		}
	}
}

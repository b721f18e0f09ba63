package dev

import (
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/spiffe/go-spiffe/v2/workloadapi"

	"github.com/chancery-project/chancery/sds/socket"
)

// TestAccountNames checks that a user name is kept only if it is a valid service account name that cannot collide with
// another user's. Others become uid-N.
func TestAccountNames(t *testing.T) {
	for _, c := range []struct{ user, uid, want string }{
		{"root", "0", "root"},
		{"www-data", "33", "www-data"},
		{"Root", "1", "uid-1"},
		{"", "2", "uid-2"},
		{"-x", "3", "uid-3"},
		{"x-", "4", "uid-4"},
		{"a.b", "5", "uid-5"},
		{"jürgen", "6", "uid-6"},
		{"uid-0", "7", "uid-7"},
		{strings.Repeat("a", 64), "8", "uid-8"},
	} {
		if got := accountName(c.user, c.uid); got != c.want {
			t.Errorf("user %q is %q, want %q", c.user, got, c.want)
		}
	}
}

func TestUsersAreBounded(t *testing.T) {
	path := filepath.Join(t.TempDir(), "sock")
	socket, err := socket.Listen(path)
	if err != nil {
		t.Fatal(err)
	}
	started := 0
	start := func(uint32, net.Listener) error { started++; return nil }
	u := &users{socket: socket, start: start, logger: slog.New(slog.DiscardHandler), agents: map[uint32]*handoff{}}
	for i := range uint32(2 * maxUsers) {
		if _, err := u.agentOf(1<<31 + i%maxUsers); err != nil {
			t.Fatal(err)
		}
	}
	if started != maxUsers {
		t.Errorf("%d users have %d agents", maxUsers, started)
	}
	var running sync.WaitGroup
	running.Go(func() { u.run(t.Context(), nil) })
	t.Cleanup(running.Wait)
	_, err = workloadapi.FetchX509SVID(t.Context(), workloadapi.WithAddr("unix://"+path))
	if err == nil || !strings.Contains(err.Error(), "too_many_users") {
		t.Errorf("one more user got %v", err)
	}
}

func TestHold(t *testing.T) {
	dir := t.TempDir()
	first, err := lockDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := lockDir(dir); err == nil || !strings.Contains(err.Error(), "(pid ") || !strings.Contains(err.Error(), "--dir") {
		t.Errorf("got %v", err)
	}
	first.Close()
	again, err := lockDir(dir)
	if err != nil {
		t.Fatalf("the folder is still held: %v", err)
	}
	again.Close()
}

func TestAnEditedConfigIsKeptAndReported(t *testing.T) {
	var out strings.Builder
	d := &dev{out: &out}
	file := filepath.Join(t.TempDir(), "server.yaml")
	start := func(config string) string {
		if err := d.writeConfig(file, []byte(config)); err != nil {
			t.Fatal(err)
		}
		written, _ := os.ReadFile(file)
		return string(written)
	}
	start("listen: a\n")
	generated := start("listen: b\n")
	if out.Len() > 0 || !strings.HasSuffix(generated, "\nlisten: b\n") {
		t.Errorf("with other flags, it wrote %q and said %q", generated, &out)
	}
	edited := generated + "auditStdout: true\n"
	if err := os.WriteFile(file, []byte(edited), 0o600); err != nil {
		t.Fatal(err)
	}
	again := start("listen: b\n")
	kept, _ := os.ReadFile(file + ".edited")
	if again != generated || string(kept) != edited || !strings.Contains(out.String(), file+".edited") {
		t.Errorf("after an edit, it wrote %q, kept %q and said %q", again, kept, &out)
	}
}

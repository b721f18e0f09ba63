package svid

import (
	"context"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/test/wait"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// All runs of the command are the same process. To tell them apart, the test moves each to an earlier boot.
func TestAWriterReplacesTheEarlierOneOfItsDirectory(t *testing.T) {
	dir := pkitest.Must(os.MkdirTemp("", "svid")) // short enough for a socket
	defer os.RemoveAll(dir)
	t.Chdir(dir)
	view := viewOf(t, "/web")
	attest := func(context.Context, socket.Peer) (sds.Source, error) {
		return func() (*sds.View, <-chan struct{}) { return view, nil }, nil
	}
	boot := strings.TrimSpace(string(pkitest.Must(os.ReadFile("/proc/sys/kernel/random/boot_id"))))
	runs := ""
	fetch := func(want int, args ...string) consumers.State {
		t.Helper()
		now := pkitest.Must(consumers.Open(consumers.Config{File: "consumers"}))
		server := pkitest.Must(sds.NewServer(sds.Config{Attest: attest, Consumers: now}))
		listener := pkitest.Must(net.Listen("unix", "agent.sock"))
		serving, stop := context.WithCancel(t.Context())
		defer stop()
		done := make(chan error, 1)
		go func() { done <- server.Run(serving, listener) }()
		cmd := Command()
		cmd.SetArgs(append([]string{"fetch", "--socket", "agent.sock"}, args...))
		cmd.SetOut(io.Discard)
		cmd.SetErr(io.Discard)
		if err := cmd.ExecuteContext(t.Context()); (err != nil) != (args[len(args)-1] == "false") {
			t.Fatalf("%v: %v", args, err)
		}
		for changed := now.Changed(); connected(now) > 0; changed = now.Changed() {
			select {
			case <-changed:
			case <-time.After(wait.Limit):
				t.Fatal("the stream stays open")
			}
		}
		state := now.State(1)
		if state.Consumers != want {
			t.Fatalf("after %v, the table has %+v; want %d consumers", args, state.Details, want)
		}
		stop()
		<-done
		pkitest.Must(0, now.Run(serving))
		pkitest.Must(0, now.Close())
		runs += "x"
		for _, name := range pkitest.Must(filepath.Glob("consumers*")) {
			data := strings.ReplaceAll(string(pkitest.Must(os.ReadFile(name))), boot, runs)
			pkitest.Must(0, os.WriteFile(name, []byte(data), 0o600))
		}
		return state
	}
	first := fetch(1, "--write", "tls").Details[0]
	if !strings.Contains(first.Name, filepath.Join(dir, "tls")) || !strings.Contains(first.Why, "svid watch --write") {
		t.Errorf("the status lacks the directory or the remedy: %+v", first)
	}
	fetch(1, "--write", "./tls/")
	fetch(2, "--write", "tls", "--", "false") // the program still has the earlier SVID
	fetch(1, "--write", "tls", "--", "true")
	pkitest.Must(0, os.RemoveAll("tls"))
	fetch(1, "--write", "tls")
	fetch(2, "--write", "other")
	fetch(3, "--write", "tls", "-o", "pem")
	fetch(3, "--write", "tls") // the printed key still counts
}

func connected(table *consumers.Table) (n int) {
	for _, c := range table.Consumers("") {
		if c.Connected {
			n++
		}
	}
	return n
}

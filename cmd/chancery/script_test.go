package main

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/chancery-project/chancery/ca/store/postgres/pgtest"
	"github.com/chancery-project/chancery/test/process"
)

// TestMain makes this test binary the program that the scripts run.
func TestMain(m *testing.M) {
	packageDir = "packaged" // in a script's directory; no test may find a server that is installed on this host
	enrollmentDir = "default-enrollment"
	testscript.Main(tests{m}, map[string]func(){"chancery": main, pluginName: main})
}

type tests struct{ *testing.M }

// Run runs the tests, and then stops the shared PostgreSQL server.
func (m tests) Run() int {
	defer pgtest.Stop()
	return m.M.Run()
}

// TestScripts runs testdata/script/*.txtar, each in a directory of its own, with the real command.
func TestScripts(t *testing.T) {
	testscript.Run(t, testscript.Params{
		Dir:                 "testdata/script",
		RequireExplicitExec: true,
		Setup: func(env *testscript.Env) error {
			// Without --dir, `chancery dev` must use this directory instead of the user's home.
			env.Setenv("XDG_STATE_HOME", filepath.Join(env.WorkDir, "state"))
			return nil
		},
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"until": until, "grepfile": grepFile, "metric": metric, "unixsocket": unixSocket,
			"notifysocket": notifySocket, "advised": runAdvised,
		},
	})
}

// waitTimeout is the timeout of the script commands that poll. It allows for a busy machine.
const waitTimeout = process.Timeout

// until runs a program again and again until it succeeds, or with ! until it fails; its output is that of the last run.
func until(ts *testscript.TestScript, neg bool, args []string) {
	if len(args) == 0 {
		ts.Fatalf("usage: [!] until PROGRAM ARGS...")
	}
	for deadline := time.Now().Add(waitTimeout); ; time.Sleep(100 * time.Millisecond) {
		if err := ts.Exec(args[0], args[1:]...); (err != nil) == neg {
			return
		} else if time.Now().After(deadline) {
			ts.Fatalf("%s: not within %s: %v", strings.Join(args, " "), waitTimeout, err)
		}
	}
}

var advisedCommand = regexp.MustCompile("[Rr]un `chancery ([^`]+)`")

// runAdvised runs the first command that the last program advised in stdout or stderr, as it was printed.
func runAdvised(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: advised stdout|stderr")
	}
	found := advisedCommand.FindStringSubmatch(ts.ReadFile(args[0]))
	if found == nil {
		ts.Fatalf("%s advises no command", args[0])
	}
	ts.Check(ts.Exec("chancery", strings.Fields(found[1])...))
}

// grepFile waits until a file exists and has a match of the pattern, such as one that a program in the background writes.
func grepFile(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: grepfile PATTERN FILE")
	}
	pattern := regexp.MustCompile("(?m)" + args[0])
	for deadline := time.Now().Add(waitTimeout); ; time.Sleep(20 * time.Millisecond) {
		data, err := os.ReadFile(ts.MkAbs(args[1]))
		if err == nil && pattern.Match(data) {
			return
		}
		if time.Now().After(deadline) {
			ts.Fatalf("%s has no %q within %s: %v\n%s", args[1], args[0], waitTimeout, err, data)
		}
	}
}

// metric waits until the process whose addrFile is given has a metric that matches the pattern.
func metric(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: metric PATTERN ADDRFILE")
	}
	pattern := regexp.MustCompile("(?m)" + args[0])
	var last string
	for deadline := time.Now().Add(waitTimeout); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		addrs, err := os.ReadFile(ts.MkAbs(args[1]))
		if err != nil {
			continue
		}
		_, rest, _ := strings.Cut(string(addrs), "metrics=")
		resp, err := http.Get("http://" + strings.TrimSpace(rest) + "/metrics")
		if err != nil {
			continue
		}
		data, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if last = string(data); err == nil && pattern.Match(data) {
			return
		}
	}
	ts.Fatalf("no metric %q within %s:\n%s", args[0], waitTimeout, last)
}

// unixSocket opens a socket that accepts connections and never answers, until the script ends. The first connection
// makes the file PATH.reached.
func unixSocket(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: unixsocket PATH")
	}
	path := ts.MkAbs(args[0])
	l, err := net.Listen("unix", path)
	ts.Check(err)
	done := make(chan error, 1)
	go func() {
		conn, err := l.Accept()
		if err == nil {
			defer conn.Close()
			err = os.WriteFile(path+".reached", []byte("yes"), 0o600)
		}
		done <- err
		_, _ = l.Accept() // until the listener is closed
	}()
	ts.Defer(func() {
		l.Close()
		ts.Check(<-done)
	})
}

// notifySocket stands in for systemd's socket of Type=notify. It writes the first message to the file PATH.received.
func notifySocket(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: notifysocket PATH")
	}
	path := ts.MkAbs(args[0])
	conn, err := net.ListenPacket("unixgram", path)
	ts.Check(err)
	done := make(chan error, 1)
	go func() {
		message := make([]byte, 4096)
		n, _, err := conn.ReadFrom(message)
		if err == nil {
			err = os.WriteFile(path+".received", message[:n], 0o600)
		}
		done <- err
	}()
	ts.Defer(func() {
		conn.Close()
		if err := <-done; !errors.Is(err, net.ErrClosed) {
			ts.Check(err)
		}
	})
}

// TestInterruptedIsNotDone checks that an interrupted `authority init` exits with code 1 and writes no roots.
func TestInterruptedIsNotDone(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	dir := t.TempDir()
	config := filepath.Join(dir, "server.yaml")
	text := "trustDomain: a\nstate: {sqlite: s}\nauditLog: l\nclusters: [{name: a, issuer: b, audiences: [c], jwksFile: d}]\n"
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	var stderr bytes.Buffer
	if code := run(ctx, []string{"authority", "init", "-c", config}, nil, &stderr, &stderr); code != 1 || stderr.String() != "chancery: interrupted\n" {
		t.Errorf("exit code %d, %q", code, stderr.String())
	}
	if _, err := os.Stat(filepath.Join(dir, "roots.pem")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("it made roots all the same: %v", err)
	}
}

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"testing"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"
	"k8s.io/klog/v2"

	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// brokenLog returns a pipe that is full, or has no reader.
func brokenLog(t *testing.T, closed bool) *os.File {
	r, w, err := os.Pipe()
	pkitest.Must(0, err)
	t.Cleanup(func() { r.Close(); w.Close() })
	pkitest.Must(w.Write(make([]byte, pkitest.Must(unix.FcntlInt(w.Fd(), unix.F_GETPIPE_SZ, 0)))))
	if closed {
		r.Close()
	}
	return w
}

// launch starts a command of the site, and returns a channel with its result.
func (s *site) launch(out *os.File, attr syscall.SysProcAttr, args ...string) (*os.Process, chan error) {
	cmd := exec.CommandContext(s.t.Context(), "chancery", args...)
	cmd.Dir = s.dir
	cmd.Stdout = out
	cmd.Stderr = out
	cmd.SysProcAttr = &attr
	pkitest.Must(0, cmd.Start())
	done := make(chan error, 1)
	go func() { done <- cmd.Wait() }()
	return cmd.Process, done
}

// Each command starts as it really does, in a process of its own. Then endure takes the place of its work.
func TestEveryServiceSurvivesItsLogReaderAndSIGHUP(t *testing.T) {
	const env = "CHANCERY_TEST_SERVICE"
	if name := os.Getenv(env); name != "" {
		root := newCommands()
		args := strings.Fields(name)
		cmd, _, _ := root.Find(args)
		cmd.RunE = endure
		if flag := services[name]; flag != "" {
			args = append(args, "--"+flag+"=true")
		}
		if cmd.Flags().Lookup("admin") != nil {
			args = append(args, "--admin=unused.sock")
		}
		os.Exit(execute(t.Context(), root, args, nil, os.Stdout, os.Stderr))
	}
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	for name := range services {
		for _, closed := range []bool{false, true} {
			cmd := exec.CommandContext(ctx, pkitest.Must(os.Executable()), "-test.run=^"+t.Name()+"$")
			cmd.Env = append(os.Environ(), env+"="+name, "TMPDIR="+t.TempDir())
			cmd.Stdout = brokenLog(t, closed)
			cmd.Stderr = cmd.Stdout
			pkitest.Must(0, cmd.Start())
			defer func() {
				if err := cmd.Wait(); err != nil {
					t.Errorf("%s, reader closed %t: %v", name, closed, err)
				}
			}()
		}
	}
}

func endure(cmd *cobra.Command, _ []string) error {
	pkitest.Must(0, syscall.Kill(os.Getpid(), syscall.SIGHUP))
	for range 30 {
		pkitest.Must(fmt.Fprintf(cmd.OutOrStdout(), "%100000s\n", ""))
		pkitest.Must(fmt.Fprintf(cmd.ErrOrStderr(), "%100000s\n", ""))
	}
	log.Print("a library's line")
	klog.Warning("client-go's line")
	for name, number := range map[string]syscall.Signal{"HUP": syscall.SIGHUP, "PIPE": syscall.SIGPIPE} {
		underNohup := number == syscall.SIGHUP && ignoredHangups
		if !underNohup && exec.Command("sh", "-c", "kill -"+name+" $$").Run() == nil {
			return errors.New("a child ignores " + name)
		}
	}
	for _, m := range pkitest.Must(process.NewRegistry().Gather()) {
		if m.GetName() == "chancery_output_lines_dropped_total" && m.Metric[0].Counter.GetValue() > 0 {
			return cmd.Context().Err()
		}
	}
	return errors.New("no lost line was counted")
}

var ignoredHangups = signal.Ignored(syscall.SIGHUP)

func TestCommandsWithALogAreServicesAndFailInItsFormat(t *testing.T) {
	walk(newCommands(), func(cmd *cobra.Command) {
		if cmd.Flags().Lookup("log-format") == nil {
			return
		}
		name := commandName(cmd)
		if _, ok := services[name]; !ok {
			t.Errorf("%s is not in services", name)
		}
		out, err := exec.Command("chancery", strings.Fields(name+" --log-format json --log-level loud")...).CombinedOutput()
		var line struct{ Level, Msg string }
		if err == nil || json.Unmarshal(out, &line) != nil || line.Level != "ERROR" || !strings.Contains(line.Msg, "loud") {
			t.Errorf("%s: %v: %s", name, err, out)
		}
	})
}

func TestSVIDsReachTheirFilesWithoutALogReader(t *testing.T) {
	for _, closed := range []bool{false, true} {
		t.Run(fmt.Sprint("closed=", closed), func(t *testing.T) {
			s := dailySite(t, "")
			out := brokenLog(t, closed)
			var none syscall.SysProcAttr
			server, _ := s.launch(out, none, "server", "-c", "server.yaml")
			s.until("the server is ready", func() bool { return s.readiness() == "" }, s.readiness)
			agent, _ := s.launch(out, none, "agent", "-c", "agent.yaml")
			s.until("the agent serves", func() bool { return s.svid() != "" }, s.readiness)
			writer, _ := s.launch(out, none, "svid", "watch", "--socket", "agent.sock", "--write", "files", "--",
				"sh", "-ec", "echo reloading; cp files/svid.pem loaded.pem")
			loaded := func() string { text, _ := s.try("chancery inspect loaded.pem"); return text }
			first := s.serial()
			s.until("the program has the SVID", func() bool { return strings.Contains(loaded(), first) }, loaded)
			for _, p := range []*os.Process{server, agent, writer} {
				pkitest.Must(0, p.Signal(syscall.SIGHUP))
			}
			s.sh("chancery revoke -c server.yaml --wait 30s " + first)
			s.until("the program has the next", func() bool {
				text := loaded()
				return strings.Contains(text, "spiffe://") && !strings.Contains(text, first)
			}, loaded)
			if closed { // as in `svid watch | head -1`
				_, done := s.launch(out, none, "svid", "watch", "--socket", "agent.sock")
				s.until("a mere printer ends with its reader", func() bool { return len(done) > 0 }, s.readiness)
			}
		})
	}
}

func TestAServiceEndsWithItsTerminal(t *testing.T) {
	s := dailySite(t, "")
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP) // under nohup, children would ignore it
	onTerminal := func(args ...string) (window *os.File, done chan error) {
		window = pkitest.Must(os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0))
		pkitest.Must(0, unix.IoctlSetPointerInt(int(window.Fd()), unix.TIOCSPTLCK, 0))
		name := fmt.Sprint("/dev/pts/", pkitest.Must(unix.IoctlGetInt(int(window.Fd()), unix.TIOCGPTN)))
		tty := pkitest.Must(os.OpenFile(name, os.O_RDWR|syscall.O_NOCTTY, 0))
		defer tty.Close()
		_, done = s.launch(tty, syscall.SysProcAttr{Setsid: true, Setctty: true, Ctty: 1}, args...)
		return window, done
	}
	window, _ := onTerminal("server", "-c", "server.yaml")
	s.until("the server is ready", func() bool { return s.readiness() == "" }, s.readiness)
	window.Close()
	window, done := onTerminal("ui", "--no-browser", "-c", "server.yaml")
	pkitest.Must(window.Read(make([]byte, 1)))
	window.Close()
	s.until("the console ends", func() bool { return len(done) > 0 }, s.readiness)
	if err := <-done; err != nil || s.readiness() != "" {
		t.Errorf("the console: %v; the server: %s", err, s.readiness())
	}
}

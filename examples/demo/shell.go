package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
)

// shell prints commands, and runs them in a temporary directory. In commands and files, each $NAME is a free port.
type shell struct {
	ctx      context.Context
	abort    context.CancelCauseFunc
	out      io.Writer
	dir      string
	programs map[string]string // their paths, by name
	ports    map[string]string
	stops    []func()
}

func newShell(ctx context.Context, out io.Writer, programs map[string]string) (*shell, error) {
	for name, path := range programs {
		path, err := exec.LookPath(path)
		if err == nil {
			programs[name], err = filepath.Abs(path)
		}
		if err != nil {
			return nil, fmt.Errorf("%w; run `make demo`, or name the program with -%s", err, name)
		}
	}
	dir, err := os.MkdirTemp("", "chancery-demo-")
	ctx, abort := context.WithCancelCause(ctx)
	return &shell{
		ctx: ctx, abort: abort, out: out, dir: dir, programs: programs, ports: map[string]string{},
	}, err
}

func (s *shell) expand(text string) string {
	return os.Expand(text, func(name string) string {
		if s.ports[name] == "" {
			s.ports[name] = fmt.Sprint(s.reservePort())
		}
		return s.ports[name]
	})
}

// reservePort binds a socket that never listens. Linux then gives its port to nobody else, but lets a server listen
// there. A port that is only tested and released may be taken again, or stay open in a child that is being started.
func (s *shell) reservePort() int {
	fd := must(syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0))
	s.stops = append(s.stops, func() { syscall.Close(fd) })
	check(syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1))
	check(syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}))
	return must(syscall.Getsockname(fd)).(*syscall.SockaddrInet4).Port
}

func (s *shell) path(name string) string { return filepath.Join(s.dir, name) }

func (s *shell) write(name, text string) {
	check(os.WriteFile(s.path(name), []byte(s.expand(text)), 0o600))
}

func (s *shell) command(ctx context.Context, line, suffix string) *exec.Cmd {
	line = s.expand(line)
	fmt.Fprintf(s.out, "   $ %s%s\n", line, suffix)
	words := strings.Fields(line)
	cmd := exec.CommandContext(ctx, s.programs[words[0]], words[1:]...)
	cmd.Dir = s.dir
	// Ctrl-C must not stop a proxy before the traffic, and no process may outlive the demo.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	return cmd
}

// run returns the output of a command, which must succeed.
func (s *shell) run(line string) string {
	ctx, cancel := context.WithTimeout(s.ctx, timeout)
	defer cancel()
	output, err := s.command(ctx, line, "").CombinedOutput()
	if err != nil {
		fail("%w\n%s", cmp.Or(context.Cause(ctx), err), output)
	}
	return string(output)
}

// start runs a command in the background, with its output in NAME.log. The demo fails if it exits before stop.
func (s *shell) start(name, line string) (stop func()) {
	log := must(os.Create(s.path(name + ".log")))
	defer log.Close()
	wanted, kill := context.WithCancel(context.Background())
	var running sync.WaitGroup
	stop = func() {
		kill()
		running.Wait()
	}
	s.stops = append(s.stops, stop)
	cmd := s.command(wanted, line, " &")
	cmd.Stdout = log
	cmd.Stderr = log
	check(cmd.Start())
	running.Go(func() {
		if err := cmd.Wait(); wanted.Err() == nil {
			s.abort(fmt.Errorf("%s has exited (%v); see %[1]s.log", name, err))
		}
	})
	return stop
}

func (s *shell) close() {
	for _, stop := range slices.Backward(s.stops) {
		stop()
	}
}

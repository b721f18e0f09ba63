// Package process owns the programs that tests start: each in a process group that ends with its test, with its output in a file,
// and the tools among them, which test/tools installs.
//
// It refuses fixed waits: what is waited for is a condition.
package process

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"
)

// Config says what to start.
type Config struct {
	Name string   // for messages and the log file's name
	Path string   // the executable
	Args []string // without the program's name
	Dir  string   // working directory; empty: the test's
	Env  []string // the whole environment; nil: the test's own
	Log  string   // file for both outputs; empty: NAME.log in a directory of the test

	As *syscall.Credential // whom it runs as; nil: the test's user
}

// Process is a running program. Its two outputs go to one file, its process group ends with the test, and the kernel kills it
// when the test process dies first.
type Process struct {
	Name    string
	LogFile string

	pid  int
	done chan struct{} // closed once the process was reaped
	err  error         // what Wait said; read after done only
}

// Start starts a program for one test. At the end of the test the group is killed; of a failed test the end of the log
// is shown.
func Start(t testing.TB, cfg Config) *Process {
	t.Helper()
	SkipShort(t)
	if cfg.Log == "" {
		cfg.Log = filepath.Join(t.TempDir(), cfg.Name+".log")
	}
	p, err := Launch(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		p.Kill()
		if t.Failed() {
			t.Logf("end of %s's log:\n%s", p.Name, p.LogTail(60))
		}
	})
	return p
}

// Launch is Start without a test, for the parts that all tests share.
func Launch(cfg Config) (*Process, error) {
	log, err := os.OpenFile(cfg.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, fmt.Errorf("opening the log of %s: %w", cfg.Name, err)
	}
	defer log.Close()
	cmd := exec.Command(cfg.Path, cfg.Args...)
	cmd.Dir = cfg.Dir
	cmd.Env = cfg.Env
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL, Credential: cfg.As}

	p := &Process{Name: cfg.Name, LogFile: cfg.Log, done: make(chan struct{})}
	started := make(chan error)
	go func() {
		// PDEATHSIG means the death of the thread that forked, so that thread is kept until the child has ended.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		if err := cmd.Start(); err != nil {
			started <- fmt.Errorf("starting %s: %w", cfg.Name, err)
			return
		}
		p.pid = cmd.Process.Pid
		started <- nil
		p.err = cmd.Wait()
		close(p.done)
	}()
	if err := <-started; err != nil {
		return nil, err
	}
	return p, nil
}

// PID returns the process id.
func (p *Process) PID() int { return p.pid }

// Done is closed once the process has ended.
func (p *Process) Done() <-chan struct{} { return p.done }

// Exited says whether the process has ended, and how.
func (p *Process) Exited() (bool, error) {
	select {
	case <-p.done:
		return true, p.err
	default:
		return false, nil
	}
}

// Signal sends a signal to the process alone.
func (p *Process) Signal(sig syscall.Signal) error {
	if exited, _ := p.Exited(); exited {
		return os.ErrProcessDone
	}
	return syscall.Kill(p.pid, sig)
}

// Kill kills the whole process group (kill -9) and returns when the process was reaped.
func (p *Process) Kill() {
	// The group may outlive its leader; there is nothing to do about an error, which means that nothing is left.
	_ = syscall.Kill(-p.pid, syscall.SIGKILL)
	<-p.done
}

// Stop asks the process to end (SIGTERM) and fails the test if it has not within the limit. It returns what Wait said: nil for
// exit status 0.
func (p *Process) Stop(t testing.TB, limit time.Duration) error {
	t.Helper()
	if err := p.Signal(syscall.SIGTERM); err != nil && !errors.Is(err, os.ErrProcessDone) {
		t.Fatalf("stopping %s: %v", p.Name, err)
	}
	select {
	case <-p.done:
		return p.err
	case <-time.After(limit):
		t.Fatalf("%s has not stopped within %v of SIGTERM", p.Name, limit)
		return nil
	}
}

// Log returns all that the process has printed.
func (p *Process) Log() string {
	data, err := os.ReadFile(p.LogFile)
	if err != nil {
		return err.Error()
	}
	return string(data)
}

// LogTail returns the last n lines of the log.
func (p *Process) LogTail(n int) string {
	lines := strings.Split(strings.TrimRight(p.Log(), "\n"), "\n")
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}

// HTTPGet returns the body of an answer with status 200.
func HTTPGet(client *http.Client, url string) ([]byte, error) {
	resp, err := client.Get(url)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, 16<<20))
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("GET %s: %s: %.200s", url, resp.Status, body)
	}
	return body, nil
}

// FreePort reserves a loopback port, for programs that cannot listen on port 0 and report the result, or that restart
// on their old address. A socket stays bound to it, without listening, until this process exits. Linux then assigns the
// port to no other socket, refuses connections to it, and lets a server that sets SO_REUSEADDR listen there, as servers
// do.
func FreePort() (int, error) {
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0, fmt.Errorf("looking for a free port: %w", err)
	}
	binding := errors.Join(
		syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1),
		syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}),
	)
	addr, err := syscall.Getsockname(fd)
	if err := errors.Join(binding, err); err != nil {
		syscall.Close(fd)
		return 0, fmt.Errorf("looking for a free port: %w", err)
	}
	return addr.(*syscall.SockaddrInet4).Port, nil
}

// FreeAddr is 127.0.0.1 with a FreePort.
func FreeAddr(t testing.TB) string {
	t.Helper()
	port, err := FreePort()
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprint("127.0.0.1:", port)
}

package svidfiles

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// counter is a Reloader that counts its calls.
type counter struct {
	calls int
	err   error
}

func (c *counter) Reload(context.Context, time.Time) error {
	c.calls++
	return c.err
}

func TestReloadOnlyAfterAChange(t *testing.T) {
	dir := t.TempDir()
	c := newContent(t)
	program := &counter{}
	run := func(why, password string, reloads int) { // each run is a new process
		t.Helper()
		w := newWriter(t, dir, program, FormatPEM, FormatPKCS12)
		defer w.Close()
		w.cfg.Password = password
		program.calls = 0
		must(t, w.Write(c))
		if err := w.Reload(t.Context()); !errors.Is(err, program.err) || program.calls != reloads {
			t.Errorf("%s: %d reloads, %v", why, program.calls, err)
		}
	}
	run("first set", "a", 1)
	run("no change", "a", 0)
	run("new password", "b", 1)
	c.CRLs = []byte("new")
	run("new CRLs", "b", 1)
	c.Roots = c.Roots[:1]
	program.err = errors.New("refused")
	run("new roots", "b", 1)
	program.err = nil
	run("after a failed reload", "b", 1)
	run("no change", "b", 0)
}

func TestFollowRetriesAndSweeps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		program := &counter{err: errors.New("refused")}
		w := newWriter(t, dir, program, FormatPEM)
		warnings := make(chan error, 100)
		w.cfg.Warn = func(err error) { warnings <- err }
		ctx, stop := context.WithCancel(t.Context())
		jobs := make(chan func() error)
		go w.Run(ctx, jobs)
		job := func(c Content) func() error {
			return func() error { return errors.Join(w.Write(c), w.Reload(ctx)) }
		}
		start := time.Now()
		jobs <- job(newContent(t))
		for range 8 {
			wantError(t, <-warnings, "the reload failed: refused; retrying in ")
		}
		if took := time.Since(start); took < 55*time.Second || took > 70*time.Second {
			t.Errorf("eight attempts took %s", took)
		}
		jobs <- nil
		time.Sleep(time.Hour)
		synctest.Wait()
		if program.calls != 8 {
			t.Errorf("%d attempts; want none after the nil job", program.calls)
		}
		program.err = nil
		jobs <- job(newContent(t))
		synctest.Wait()
		wantNames(t, dir, "..data ..set ..set bundle.pem crl.pem svid.pem svid_key.pem")
		time.Sleep(time.Hour)
		synctest.Wait()
		wantNames(t, dir, "..data ..set bundle.pem crl.pem svid.pem svid_key.pem")
		if program.calls != 9 || len(warnings) != 0 {
			t.Errorf("%d attempts and %d more warnings", program.calls, len(warnings))
		}
		stop()
		synctest.Wait()
	})
}

// startIdle starts a process that runs until it is signaled.
func startIdle(t *testing.T) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), "sleep", "600")
	must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	return cmd
}

func TestAProgramThatStartedAfterItsFilesIsNotSignaled(t *testing.T) {
	s := Signal{PIDFile: filepath.Join(t.TempDir(), "pid"), Signal: pkitest.Must(ParseSignal("TERM"))}
	if err := s.Reload(t.Context(), time.Now()); !errors.Is(err, ErrNotRunning) {
		t.Errorf("without a pid file: %v", err)
	}
	program := startIdle(t)
	must(t, os.WriteFile(s.PIDFile, fmt.Append(nil, program.Process.Pid), 0o600))
	must(t, s.Reload(t.Context(), time.Now().Add(-time.Hour)))
	must(t, program.Process.Kill())
	wantError(t, program.Wait(), "killed") // and not terminated
	if err := s.Reload(t.Context(), time.Now()); !errors.Is(err, ErrNotRunning) {
		t.Errorf("after the program has exited: %v", err)
	}
}

func TestFollowRestoresRemovedFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := filepath.Join(t.TempDir(), "run", "tls")
		c := newContent(t)
		w := newWriter(t, dir, nil, FormatPEM)
		w.cfg.Warn = func(err error) { wantError(t, err, "the files were removed") }
		jobs := make(chan func() error)
		go w.Run(t.Context(), jobs)
		jobs <- func() error { return w.Write(c) }
		for _, path := range []string{filepath.Join(dir, keyFile), filepath.Join(dir, currentLink), filepath.Dir(dir)} {
			synctest.Wait()
			must(t, os.RemoveAll(path))
			time.Sleep(checkEvery + sweepAfter)
			synctest.Wait()
			wantNames(t, dir, "..data ..set bundle.pem crl.pem svid.pem svid_key.pem")
		}
	})
}

func TestSignalReadsThePIDFileEachTime(t *testing.T) {
	s := Signal{PIDFile: filepath.Join(t.TempDir(), "pid"), Signal: pkitest.Must(ParseSignal("sigterm"))}
	for _, format := range []string{"%d", "\ufeff   %d \r\n", "%d\n/var/lib/postgresql\n5432\n"} {
		program := startIdle(t)
		must(t, os.WriteFile(s.PIDFile, fmt.Appendf(nil, format, program.Process.Pid), 0o600))
		must(t, s.Reload(t.Context(), time.Now()))
		wantError(t, program.Wait(), "terminated")
		wantError(t, s.Reload(t.Context(), time.Now()), "is stale: process")
	}
}

func TestUnusablePIDFiles(t *testing.T) {
	// WINCH is ignored by default, so a fault in a check harms no process.
	s := Signal{PIDFile: filepath.Join(t.TempDir(), "pid"), Signal: syscall.SIGWINCH}
	wantError(t, s.Reload(t.Context(), time.Now()), "does not exist")
	must(t, syscall.Mkfifo(s.PIDFile, 0o600))
	wantError(t, s.Reload(t.Context(), time.Now()), "not a regular file")
	must(t, os.Remove(s.PIDFile))
	for _, content := range []string{"", "0", "-1", "12 34", "nginx", "4294967295"} {
		must(t, os.WriteFile(s.PIDFile, []byte(content), 0o600))
		_, _, err := readPID(s.PIDFile)
		wantError(t, err, "not a process ID")
	}
	must(t, os.WriteFile(s.PIDFile, []byte(strconv.Itoa(os.Getpid())), 0o600))
	wantError(t, s.Reload(t.Context(), time.Now()), "it is this process")
	if runtime.GOOS != "linux" {
		return
	}
	must(t, os.WriteFile(s.PIDFile, []byte(strconv.Itoa(startIdle(t).Process.Pid)), 0o600))
	must(t, s.Reload(t.Context(), time.Now()))
	must(t, os.Chtimes(s.PIDFile, time.Time{}, time.Now().Add(-time.Hour)))
	wantError(t, s.Reload(t.Context(), time.Now()), "started after the file was written")
	if testenv.IsRoot() {
		must(t, os.Chown(s.PIDFile, 4242, -1))
		wantError(t, s.Reload(t.Context(), time.Now()), "the file to uid 4242")
	}
}

func TestCommandRunsWithoutAShellOrThePassword(t *testing.T) {
	t.Setenv(PasswordEnv, password)
	run := func(args ...string) (string, error) {
		var out strings.Builder
		err := Command{Args: args, Timeout: time.Minute, Output: &out}.Reload(t.Context(), time.Now())
		return out.String(), err
	}
	if out, err := run("printf", "[%s]", "a b; $HOME", "*"); out != "[a b; $HOME][*]" || err != nil {
		t.Errorf("got %q, %v", out, err)
	}
	_, err := run("printenv", PasswordEnv)
	wantError(t, err, "printenv: exit status 1")
}

func TestCommandTimeoutKillsItsChildren(t *testing.T) {
	r, w, err := os.Pipe()
	must(t, err)
	defer r.Close()
	c := Command{Args: []string{"sh", "-c", "sleep 600 & wait"}, Timeout: 100 * time.Millisecond, Output: w}
	wantError(t, c.Reload(t.Context(), time.Now()), "sh was killed after 100ms")
	must(t, errors.Join(w.Close(), r.SetReadDeadline(time.Now().Add(30*time.Second))))
	_, err = io.ReadAll(r) // returns once no process has the pipe
	must(t, err)
}

// gated is a Reloader that returns the next value of a channel.
type gated struct {
	results chan error
	started atomic.Int32
}

func (g *gated) Reload(ctx context.Context, _ time.Time) error {
	g.started.Add(1)
	select {
	case err := <-g.results:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func TestAHangingReloadStopsNoFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		program := &gated{results: make(chan error)}
		w := newWriter(t, dir, program, FormatPEM)
		jobs := make(chan func() error, 1)
		results := make(chan error, 100)
		go w.Run(t.Context(), jobs)
		submit := func(version string) {
			c := newContent(t)
			c.CRLs = []byte(version)
			jobs <- func() error {
				err := cmp.Or(w.Write(c), w.Reload(t.Context()))
				if !errors.Is(err, ErrReloadPending) {
					results <- err
				}
				return err
			}
		}
		after := func(d time.Duration, version string, reloads int32, ended int) {
			t.Helper()
			time.Sleep(d)
			synctest.Wait()
			got, _ := os.ReadFile(filepath.Join(dir, crlFile))
			if string(got) != version || program.started.Load() != reloads || len(results) != ended {
				t.Fatalf("the files are %q after %d reloads and %d results", got, program.started.Load(), len(results))
			}
		}
		submit("1")
		after(time.Second, "1", 1, 0)
		submit("2")
		after(time.Second, "1", 1, 0) // a quick reload is not disturbed
		after(reloadGrace, "2", 1, 0)
		submit("3")
		after(time.Second, "3", 1, 0)
		program.results <- errors.New("killed")
		after(time.Second, "3", 2, 1)
		wantError(t, <-results, "the reload failed: killed")

		submit("4")
		after(reloadGrace, "4", 2, 0)
		program.results <- nil
		after(time.Second, "4", 3, 0) // that reload may have missed these files
		program.results <- nil
		after(time.Hour, "4", 3, 1)
		must(t, <-results)
	})
}

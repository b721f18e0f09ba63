package svidfiles

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/sds/socket"
)

// clockSlack is how much later than its pid file a process may appear to have started, because of clock adjustments.
const clockSlack = time.Minute

// Signal reloads a program by signaling the process in its pid file.
type Signal struct {
	PIDFile string
	Signal  os.Signal
}

// ParseSignal parses a name such as HUP or SIGUSR1.
func ParseSignal(name string) (os.Signal, error) {
	if s := signals[strings.TrimPrefix(strings.ToUpper(name), "SIG")]; s != nil {
		return s, nil
	}
	return nil, fmt.Errorf("invalid --signal %q; use %s", name, strings.Join(slices.Sorted(maps.Keys(signals)), ", "))
}

// ErrNotRunning matches the error of a reload whose program is stopped. That program reads the files when it starts.
var ErrNotRunning = errors.New("the program is not running")

// notRunning is an error that matches ErrNotRunning, and keeps its own text.
type notRunning struct{ error }

// Is implements the interface of errors.Is.
func (notRunning) Is(target error) bool { return target == ErrNotRunning }

// startSlack covers the resolution of a process's start time.
const startSlack = 20 * time.Millisecond

// haproxyReload is how long a reload lasts after SIGUSR2. HAProxy ignores that signal while it reloads, so it would
// miss an update that follows sooner.
const haproxyReload = 2 * time.Second

// Reload signals the program. It reads the pid file each time, because the program may have restarted. A program that
// started after the files were written has them, and is not signaled: it may not handle the signal yet.
func (s Signal) Reload(ctx context.Context, written time.Time) error {
	pid, info, err := readPID(s.PIDFile)
	if errors.Is(err, fs.ErrNotExist) {
		return notRunning{fmt.Errorf("pid file %s does not exist; check that the program is running", s.PIDFile)}
	} else if err != nil {
		return fmt.Errorf("pid file %s: %w", s.PIDFile, err)
	}
	p, err := os.FindProcess(pid) // on Linux this pins the process, so the PID cannot be reused after the check
	var started time.Time
	if err == nil {
		defer p.Release()
		started, err = checkProcess(pid, info)
	}
	if err == nil && !StartedAfter(started, written) {
		err = Send(ctx, p, s.Signal)
	}
	if errors.Is(err, os.ErrProcessDone) {
		return notRunning{fmt.Errorf("pid file %s is stale: process %d is not running", s.PIDFile, pid)}
	} else if err != nil {
		return fmt.Errorf("pid file %s: cannot signal process %d: %w", s.PIDFile, pid, err)
	}
	return nil
}

// PID returns the process in the pid file, or -1 if that names none.
func (s Signal) PID() int32 {
	if pid, _, err := readPID(s.PIDFile); err == nil {
		return int32(pid)
	}
	return -1
}

// StartedAfter reports whether a process certainly started after the files were written.
func StartedAfter(started, written time.Time) bool { return started.After(written.Add(startSlack)) }

// Send signals a process, and returns once that can take the signal again.
func Send(ctx context.Context, p *os.Process, signal os.Signal) error {
	err := p.Signal(signal)
	if err == nil && signal == signals["USR2"] {
		clock.Sleep(ctx, haproxyReload)
	}
	return err
}

// readPID parses the first line of a pid file. Some programs, such as PostgreSQL, write more.
func readPID(path string) (int, fs.FileInfo, error) {
	f, err := sys.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // opening a FIFO must not block
	if err != nil {
		return 0, nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return 0, nil, err
	}
	if !info.Mode().IsRegular() {
		return 0, nil, errors.New("not a regular file")
	}
	content, err := readText(f)
	if err != nil {
		return 0, nil, err
	}
	if end := strings.IndexAny(content, "\r\n"); end >= 0 {
		content = strings.TrimSpace(content[:end])
	}
	pid, err := strconv.ParseUint(content, 10, 31) // zero and negative numbers would address process groups
	if err != nil || pid == 0 {
		return 0, nil, errors.New("the first line is not a process ID")
	}
	return int(pid), info, nil
}

// checkProcess fails if a process cannot be the one that wrote the pid file: most signals would terminate an unrelated
// process that has reused the PID. It returns when the process started. Without /proc, that is zero, and little can be
// checked.
func checkProcess(pid int, pidFile fs.FileInfo) (started time.Time, _ error) {
	if pid == os.Getpid() {
		return started, errors.New("it is this process, so the file is stale")
	}
	info, err := os.Stat("/proc/" + strconv.Itoa(pid))
	if err != nil {
		return started, nil
	}
	process, _ := sys.IDOf(info)
	owner, _ := sys.IDOf(pidFile)
	if owner.UID != 0 && owner.UID != process.UID && int(owner.UID) != os.Geteuid() {
		return started, fmt.Errorf("it belongs to uid %d, but the file to uid %d", process.UID, owner.UID)
	}
	p := socket.ProcessWith(int32(pid))
	switch started = p.Started(); {
	case started.IsZero():
	case !p.Running():
		return started, os.ErrProcessDone
	case started.Sub(pidFile.ModTime()) > clockSlack:
		return started, errors.New("it started after the file was written, so the file is stale; " +
			"if it is the right process and the clock was changed, touch the file")
	}
	return started, nil
}

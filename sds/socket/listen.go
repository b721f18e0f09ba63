package socket

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"
	"time"

	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/network"
	"github.com/chancery-project/chancery/internal/sys"
)

// maxPath is the size of sun_path without the terminating NUL.
const maxPath = len(syscall.RawSockaddrUnix{}.Path) - 1

// Listen opens the agent's socket and creates its directory if necessary. A stale socket from a crash is replaced. A
// socket that another process serves, or a path that is not a socket, is an error.
//
// PATH.lock stays locked until the listener is closed or the process exits, so that two processes cannot both replace a
// stale socket.
//
// The socket's mode is 0666, because each call is authorized by the peer's kernel credentials. Anyone who can write to
// the directory can replace the socket and impersonate the agent, so it must belong to the agent's user.
func Listen(path string) (net.Listener, error) { return ListenWithLock(path, path+".lock") }

// ListenWithLock is like Listen with the lock file elsewhere. A workload that could open the lock file could keep the
// agent from restarting.
func ListenWithLock(path, lockFile string) (net.Listener, error) {
	if runtime.GOOS != "linux" { // peers could not be identified
		return nil, fmt.Errorf("running a server or an agent: %w", sys.ErrNeedsLinux)
	}
	if len(path) > maxPath {
		return nil, fmt.Errorf("listening on socket: path %q is %d bytes long; the kernel allows %d", path, len(path),
			maxPath)
	}
	makeSearchable(filepath.Dir(path))
	if err := sys.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return nil, fmt.Errorf("listening on socket: %w", err)
	}
	if _, err := isSocket(path); err != nil { // check first, to avoid leaving a lock file behind
		return nil, fmt.Errorf("listening on socket %s: %w", path, err)
	}
	lock, err := hold(lockFile)
	if err != nil {
		return nil, fmt.Errorf("listening on socket %s: %w", path, err)
	}
	ln, err := bind(path)
	if err != nil {
		durable.Unlock(lock)
		return nil, err
	}
	return &listener{Listener: ln, path: path, lock: lock}, nil
}

// makeSearchable creates the missing directories of a path with mode 0755, whatever the umask. The caller reports
// any failure.
func makeSearchable(dir string) {
	if _, err := os.Lstat(dir); !errors.Is(err, fs.ErrNotExist) || filepath.Dir(dir) == dir {
		return
	}
	makeSearchable(filepath.Dir(dir))
	if sys.Mkdir(dir, 0o755) != nil {
		return
	}
	if f, err := sys.OpenFile(dir, os.O_RDONLY|sys.OpenNoFollow, 0); err == nil {
		f.Chmod(0o755)
		f.Close()
	}
}

// listener holds its socket's lock.
type listener struct {
	net.Listener
	path   string
	lock   *os.File
	remove sync.Once
}

// Addr returns the configured path, which may differ from the name that was bound.
func (l *listener) Addr() net.Addr { return &net.UnixAddr{Name: l.path, Net: "unix"} }

// Close removes the socket and then releases the lock. The lock file stays: removing it could give two processes a lock
// each.
func (l *listener) Close() error {
	l.remove.Do(func() { sys.Remove(l.path) })
	return errors.Join(l.Listener.Close(), ignoreClosed(durable.Unlock(l.lock)))
}

// ignoreClosed makes a second Close of the lock no error, besides the listener's own.
func ignoreClosed(err error) error {
	if errors.Is(err, fs.ErrClosed) {
		return nil
	}
	return err
}

// hold locks the lock file. It returns errServed if another process has the lock.
func hold(path string) (*os.File, error) {
	f, err := durable.Lock(path, sys.OpenNoFollow)
	if errors.Is(err, sys.ErrLocked) {
		return nil, errServed
	}
	return f, err
}

// bind replaces a stale socket with a new one that every user can connect to. The caller holds the lock.
func bind(path string) (net.Listener, error) {
	if err := removeStale(path); err != nil {
		return nil, fmt.Errorf("listening on socket %s: %w", path, err)
	}
	if network.IsSimulated() {
		return network.Listen("unix", path)
	}
	var ln *net.UnixListener
	err := sys.At(path, func(name string) (err error) {
		ln, err = net.ListenUnix("unix", &net.UnixAddr{Name: name, Net: "unix"})
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("listening on socket %s: %w", path, err)
	}
	ln.SetUnlinkOnClose(false) // the name from sys.At is no longer valid
	if err := sys.ChmodSocket(path, 0o666); err != nil {
		ln.Close()
		return nil, fmt.Errorf("listening on socket: %w", err)
	}
	return ln, nil
}

var errServed = errors.New("another process serves this socket; stop it or choose another path")

// isSocket reports whether path is a socket. Any other kind of file is an error.
func isSocket(path string) (bool, error) {
	info, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	if info.Mode().Type() != fs.ModeSocket {
		return false, errors.New("the path exists and is not a socket; remove it or choose another path")
	}
	return true, nil
}

// removeStale removes a socket only when the kernel says that no process listens on it (ECONNREFUSED). Any other
// result, such as a full backlog, can come from a live process.
func removeStale(path string) error {
	if there, err := isSocket(path); !there || err != nil {
		return err
	}
	c, err := net.DialTimeout("unix", path, time.Second)
	switch {
	case err == nil:
		c.Close()
		return errServed
	case errors.Is(err, syscall.ECONNREFUSED):
		return sys.Remove(path)
	case errors.Is(err, fs.ErrNotExist):
		return nil
	}
	return fmt.Errorf("checking whether another process serves this socket: %w", err)
}

package apiserver

import (
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

// pool holds the servers that outlive a test.
var pool struct {
	enabled bool // by Run

	sync.Mutex // guards the rest
	all, idle  []*Server
	dirs       []string
	shared     map[string]func() (*Server, error) // by programs and flags
}

// Run runs a package's tests for its TestMain, and returns the exit code. Meanwhile, Shared is available and Start
// reuses servers, because each start costs seconds of processor time. Servers start on demand, and end with Run.
func Run(m *testing.M) int {
	pool.enabled = true
	pool.shared = map[string]func() (*Server, error){}
	code := m.Run()
	for _, s := range pool.all {
		s.Stop()
	}
	for _, dir := range pool.dirs {
		os.RemoveAll(dir)
	}
	return code
}

// Shared returns the server that all tests with this config use at the same time, each under names of its own. They
// must not pause or kill it. The programs default to the pinned tools, and Dir is ignored.
func Shared(t testing.TB, c Config) *Server {
	t.Helper()
	if !pool.enabled {
		t.Fatal("apiserver.Shared needs a TestMain that calls apiserver.Run")
	}
	c = withTools(t, c)
	key := fmt.Sprintf("%q %q %q %q", c.APIServer, c.Etcd, c.AuditPolicy, c.Args)
	pool.Lock()
	if pool.shared[key] == nil {
		pool.shared[key] = sync.OnceValues(func() (*Server, error) { return launchInPool(c) })
	}
	launch := pool.shared[key]
	pool.Unlock()
	s, err := launch()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.logIfFailed(t) })
	return s
}

// lease gives one test an idle server, or else a new one. It takes the server back if that can be reset.
func lease(t testing.TB, c Config) *Server {
	t.Helper()
	s := takeIdle()
	if s != nil {
		t.Log("reusing the API server of an earlier test")
	} else {
		var err error
		if s, err = launchInPool(c); err != nil {
			t.Fatal(err)
		}
		s.apiserver.WaitFor(t, process.Timeout, "has its initial objects", s.recordInitialState)
	}
	t.Cleanup(func() {
		if err := s.reset(t.Failed()); err != nil {
			s.Stop()
			t.Logf("the API server will not be reused: %v", err)
			s.logIfFailed(t)
			return
		}
		pool.Lock()
		defer pool.Unlock()
		pool.idle = append(pool.idle, s)
	})
	return s
}

func takeIdle() *Server {
	pool.Lock()
	defer pool.Unlock()
	if len(pool.idle) == 0 {
		return nil
	}
	s := pool.idle[0]
	pool.idle = pool.idle[1:]
	return s
}

func launchInPool(c Config) (s *Server, err error) {
	c.Dir, err = os.MkdirTemp("", "apiserver-")
	if err != nil {
		return nil, err
	}
	if s, err = Launch(c); err != nil {
		os.RemoveAll(c.Dir)
		return nil, err
	}
	pool.Lock()
	defer pool.Unlock()
	pool.all = append(pool.all, s)
	pool.dirs = append(pool.dirs, c.Dir)
	return s, nil
}

// lockStarts waits until no other server of this user is starting. Closing the file releases the lock.
func lockStarts() (*os.File, error) {
	path := filepath.Join(os.TempDir(), fmt.Sprintf("chancery-apiserver-%d.lock", os.Geteuid()))
	file, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR|syscall.O_NOFOLLOW, 0o600)
	if err != nil {
		return nil, fmt.Errorf("opening the lock for starting API servers: %w", err)
	}
	if err := syscall.Flock(int(file.Fd()), syscall.LOCK_EX); err != nil {
		file.Close()
		return nil, fmt.Errorf("locking %s: %w", path, err)
	}
	return file, nil
}

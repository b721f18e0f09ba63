package world

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/clock/clocktest"
)

// World is a set of hosts with one network. Only the test's goroutine may change it.
type World struct {
	T     *testing.T
	Dir   string
	Began time.Time

	// Serve runs the server of a replica's ConfigFile until ctx is canceled. It calls listening once it listens.
	Serve func(ctx context.Context, r *Replica, listening func()) error
	// AgentExtensions are those of every agent. Without any, the agents belong to the CA alone.
	AgentExtensions []agent.Extension

	DNS      Switch           // of the name server
	APIClock *clocktest.Clock // dates the pods' tokens

	log          tail
	network      sockets
	standIns     sync.Map // of func(*Host) any, by the name that a config gives
	certManagers sync.Map // the *CertManager of each *Host that has had one
	pods         sync.Map // the *Pods of each *Host that has asked for one
	tokens       tokens
	hosts        []*Host
	closers      []func() // run after all programs have stopped
	count        int      // of the addresses in use
}

// Run runs a test in a new world. It stops the world's programs at the end.
func Run(t *testing.T, test func(*World)) {
	// The standard library creates channels for the whole process on first use, which must not be in a bubble.
	hup := make(chan os.Signal, 1)
	signal.Notify(hup, syscall.SIGHUP)
	signal.Stop(hup)
	refusing := new(World)
	refusing.DNS.Set(Refusing)
	refusing.resolver().LookupHost(t.Context(), "chancery.test.")

	synctest.Test(t, func(t *testing.T) {
		w := &World{T: t, Dir: tempDir(t), Began: time.Now(), APIClock: clocktest.New(t)}
		t.Cleanup(w.close)
		test(w)
	})
}

// tempDir prefers memory, because days of syncs are slow on a disk. Its path is short enough for sockets.
func tempDir(t *testing.T) string {
	parent := "/dev/shm"
	if strings.HasPrefix(os.TempDir(), parent) {
		parent = os.TempDir()
	}
	dir, err := os.MkdirTemp(parent, "world-")
	if err != nil {
		dir, err = os.MkdirTemp("", "world-")
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

func (w *World) close() {
	if w.T.Failed() {
		w.T.Logf("the last log lines:\n%s", w.Log())
	}
	for _, h := range slices.Backward(w.hosts) {
		h.Stop()
		hosts.Delete(h.Clock)
	}
	w.network.reset(nil)
	time.Sleep(2 * time.Minute) // for calls that still hang
	for _, f := range w.closers {
		f()
	}
}

// Check ends the test if err is not nil.
func (w *World) Check(err error) {
	w.T.Helper()
	if err != nil {
		w.T.Fatalf("after %s: %v", time.Since(w.Began), err)
	}
}

// Background runs f until the returned function is called or the test ends. An error fails the test.
func (w *World) Background(f func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error)
	go func() { done <- f(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			w.T.Error(err)
		}
	})
	w.T.Cleanup(stop)
	return stop
}

// Within waits until each condition has held, and ends the test if that takes longer than limit.
func (w *World) Within(limit time.Duration, conditions ...func() error) {
	w.T.Helper()
	from := time.Now()
	for _, holds := range conditions {
		for err := holds(); err != nil; err = holds() {
			if time.Since(from) >= limit {
				w.Check(fmt.Errorf("not within %s: %w", limit, err))
			}
			time.Sleep(time.Second)
		}
	}
}

// Throughout checks conditions until a time: every minute at first and at last, and up to every 20 minutes between.
func (w *World) Throughout(end time.Time, conditions ...func() error) {
	w.T.Helper()
	for from := time.Now(); time.Now().Before(end); {
		for _, holds := range conditions {
			w.Check(holds())
		}
		step := min(time.Since(from)/2, time.Until(end)/2, 20*time.Minute)
		time.Sleep(min(max(step, time.Minute), time.Until(end)))
	}
}

// Always fails the test if a condition does not hold at some time before the returned function is called.
func (w *World) Always(holds func() error) (stop func()) {
	return w.Background(func(ctx context.Context) error {
		for ok := true; ok; ok = clock.Sleep(ctx, time.Second/2) {
			if err := holds(); err != nil {
				return fmt.Errorf("after %s: %w", time.Since(w.Began), err)
			}
		}
		return nil
	})
}

// Logger returns a logger whose last lines a failed test prints.
func (w *World) Logger(name string) *slog.Logger {
	return slog.New(slog.NewTextHandler(&w.log, nil)).With("in", name)
}

// Log returns the last lines that the programs have logged.
func (w *World) Log() string { return w.log.String() }

// EchoLog also passes each further log line to f, which must be safe for concurrent use.
func (w *World) EchoLog(f func(line string)) { w.log.echo = f }

func (w *World) newAddress() netip.Addr {
	w.count++
	return netip.AddrFrom4([4]byte{198, 18, byte(w.count >> 8), byte(w.count)}) // reserved for tests
}

// tailLines is how many lines a tail keeps.
const tailLines = 60

// tail keeps the last lines of a log.
type tail struct {
	echo  func(string)
	mu    sync.Mutex
	lines []string
}

func (b *tail) Write(p []byte) (int, error) {
	if b.echo != nil {
		b.echo(string(p))
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.lines = append(b.lines[max(0, len(b.lines)-tailLines):], string(p))
	return len(p), nil
}

func (b *tail) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Join(b.lines, "")
}

package world

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing/synctest"

	"github.com/chancery-project/chancery/internal/clock/clocktest"
	"github.com/chancery-project/chancery/internal/network"
)

// hosts has the hosts of all worlds, by their clocks.
var hosts sync.Map

func init() {
	network.Simulate(func() network.SimulatedHost {
		if h, ok := hosts.Load(clocktest.Current()); ok {
			return h.(*Host)
		}
		return nil
	})
	// The real resolver shares each lookup between its callers, which ends the process only if two worlds happen to ask
	// at once. This makes the mistake fail every time.
	net.DefaultResolver.Dial = func(ctx context.Context, protocol, address string) (net.Conn, error) {
		if network.IsSimulated() {
			panic("a simulated program has used the real resolver; dial with package host")
		}
		return new(net.Dialer).DialContext(ctx, protocol, address)
	}
}

// Site is a group of hosts, such as a cluster.
type Site struct {
	Uplink  Switch // connections between its hosts and those of other sites
	Network Switch // connections to its servers, from anywhere
}

// Host runs one program at a time.
type Host struct {
	Name   string
	Dir    string
	Addr   netip.Addr
	Clock  *clocktest.Clock
	Logger *slog.Logger

	Link   Switch // its connections to and from other hosts
	Uplink Switch // its connections to other sites
	Store  Switch // its calls to a shared store
	Keys   Switch // its calls to a key store

	world  *World
	site   *Site
	detour atomic.Pointer[detour] // see Divert
	killed Switch                 // refuses everything while a killed program winds down
	cancel func()
	done   chan struct{}
	err    error // of the program, once done is closed
}

// NewHost adds a host to a site.
func (w *World) NewHost(site *Site, name string) *Host {
	h := &Host{
		Name: name, Dir: filepath.Join(w.Dir, name), Addr: w.newAddress(), Clock: clocktest.New(w.T),
		Logger: w.Logger(name), world: w, site: site,
	}
	w.Check(os.Mkdir(h.Dir, 0o700))
	hosts.Store(h.Clock, h)
	w.hosts = append(w.hosts, h)
	return h
}

// Do calls f on the host: with its clock, its network and its stand-ins. The goroutines that f starts stay there.
func (h *Host) Do(f func()) { h.Clock.Do(f) }

// Path returns the path of a file in the host's directory.
func (h *Host) Path(name ...string) string { return filepath.Join(h.Dir, filepath.Join(name...)) }

// Write replaces a file in the host's directory in one step, and returns its path.
func (h *Host) Write(name, text string) string {
	h.world.Check(writeFile(h.Path(name), text))
	return h.Path(name)
}

func writeFile(path, text string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	if err := os.WriteFile(path+".next", []byte(text), 0o600); err != nil {
		return err
	}
	return os.Rename(path+".next", path)
}

// run starts a program, after it has stopped the previous one.
func (h *Host) run(program func(context.Context) error) {
	h.Stop()
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	h.cancel = cancel
	h.done = done
	h.err = nil
	h.Do(func() {
		go func() {
			defer close(done)
			h.err = program(ctx)
		}()
	})
}

// Running reports whether the program runs.
func (h *Host) Running() bool {
	select {
	case <-h.done:
		return false
	default:
		return h.done != nil
	}
}

// Exited returns the error with which the program has ended by itself, and forgets it. Otherwise Stop reports it.
func (h *Host) Exited() error {
	if h.done == nil || h.Running() {
		return nil
	}
	err := h.err
	h.cancel()
	h.done = nil
	if err == nil {
		err = errors.New("it ended without an error")
	}
	return err
}

// Stop stops the program as SIGTERM does. If the program ends with an error, the test fails.
func (h *Host) Stop() {
	if err := h.stop(); err != nil {
		h.world.T.Errorf("%s: %v", h.Name, err)
	}
}

func (h *Host) stop() error {
	if h.done == nil {
		return nil
	}
	h.cancel()
	<-h.done
	h.done = nil
	h.world.network.reset(h)
	return h.err
}

// Kill ends the program as SIGKILL does. Goroutines cannot be killed, so Kill cuts the program off from everything,
// lets it stop, and then puts back the files that it had. That may take simulated time.
func (h *Host) Kill() {
	if !h.Running() {
		return
	}
	synctest.Wait()
	h.killed.Set(Refusing)
	saved := h.Dir + ".killed"
	h.world.Check(copyDir(h.Dir, saved))
	h.world.network.reset(h)
	h.stop()
	h.world.Check(errors.Join(os.RemoveAll(h.Dir), os.Rename(saved, h.Dir)))
	h.killed.Set(Working)
}

// LoseDisk kills the program, and empties the host's directory.
func (h *Host) LoseDisk() {
	h.Kill()
	h.world.Check(errors.Join(os.RemoveAll(h.Dir), os.Mkdir(h.Dir, 0o700)))
}

// CopyDiskTo replaces another host's files by a snapshot of this one's.
func (h *Host) CopyDiskTo(to *Host) {
	synctest.Wait()
	h.world.Check(errors.Join(os.RemoveAll(to.Dir), copyDir(h.Dir, to.Dir)))
}

// copyDir copies directories and regular files, with their modes.
func copyDir(from, to string) error {
	return filepath.Walk(from, func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		target := to + path[len(from):]
		if info.IsDir() {
			return os.Mkdir(target, info.Mode().Perm())
		}
		if !info.Mode().IsRegular() {
			return nil
		}
		data, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		return os.WriteFile(target, data, info.Mode().Perm())
	})
}

// Resolver implements network.SimulatedHost.
func (h *Host) Resolver() *net.Resolver { return h.world.resolver() }

// StandIn implements network.SimulatedHost.
func (h *Host) StandIn(name string) any {
	if open, ok := h.world.standIns.Load(name); ok {
		return open.(func(*Host) any)(h)
	}
	return nil
}

package agent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"sync"
	"time"

	"github.com/chancery-project/chancery/internal/network"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/sds/socket"
)

// socketInterval is how often the agent checks that its socket's file still exists.
const socketInterval = 5 * time.Second

// keptSocket is a listener that creates its socket again after someone has removed it or its directory. Established
// connections are not affected.
type keptSocket struct {
	path, lock string
	aliases    []string // set before run

	mu      sync.Mutex
	changed *sync.Cond
	current net.Listener // nil while the socket cannot be created
	missing error        // why current is nil
	closed  bool
}

func keepSocket(path, lock string) (*keptSocket, error) {
	l, err := socket.ListenWithLock(path, lock)
	if err != nil {
		return nil, err
	}
	k := &keptSocket{path: path, lock: lock, current: l}
	k.changed = sync.NewCond(&k.mu)
	return k, nil
}

func (k *keptSocket) run(ctx context.Context, logger *slog.Logger) error {
	if network.IsSimulated() { // its sockets are not files
		return nil
	}
	return task.Loop{Every: socketInterval, Delayed: true}.Run(ctx, task.Do(func() { k.restore(logger) }))
}

// restore creates the socket if it is missing.
func (k *keptSocket) restore(logger *slog.Logger) {
	k.mu.Lock()
	defer k.mu.Unlock()
	_, err := os.Lstat(k.path)
	intact := k.current != nil && !errors.Is(err, fs.ErrNotExist)
	if k.closed || intact {
		return
	}
	failedBefore := k.current == nil
	if !failedBefore {
		k.current.Close() // releases the lock
	}
	k.current, k.missing = socket.ListenWithLock(k.path, k.lock)
	k.changed.Broadcast()
	if k.missing == nil {
		logger.Warn("the socket was removed, and has been created again", "socket", k.path)
		if err := k.link(); err != nil {
			logger.Error("cannot create an alias of the socket", "reason", err.Error())
		}
	} else if !failedBefore {
		logger.Error("the socket was removed, and cannot be created again", "socket", k.path, "error", k.missing)
	}
}

// ready returns an error while workloads cannot connect.
func (k *keptSocket) ready() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.missing != nil {
		return fmt.Errorf("the socket was removed: %w", k.missing)
	}
	return nil
}

// await returns the listener once there is one, or nil after Close.
func (k *keptSocket) await() net.Listener {
	k.mu.Lock()
	defer k.mu.Unlock()
	for k.current == nil && !k.closed {
		k.changed.Wait()
	}
	return k.current
}

// Accept waits for a connection. If restore has replaced the listener meanwhile, it continues with the new one.
func (k *keptSocket) Accept() (net.Conn, error) {
	for l := k.await(); l != nil; {
		c, err := l.Accept()
		if err == nil {
			return c, nil
		}
		next := k.await()
		if next == l {
			return nil, err
		}
		l = next
	}
	return nil, net.ErrClosed
}

// Addr implements net.Listener.
func (k *keptSocket) Addr() net.Addr { return &net.UnixAddr{Name: k.path, Net: "unix"} }

// Close implements net.Listener.
func (k *keptSocket) Close() (err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.current != nil {
		err = k.current.Close()
	}
	k.current = nil
	k.closed = true
	k.changed.Broadcast()
	return err
}

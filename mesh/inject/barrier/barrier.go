// Package barrier serves the pods that release 0.9.0 injected. It holds their own containers back until the traffic is
// captured and the proxy is ready.
//
// Each of those containers mounts SubPath of a volume that the proxy can write. While the barrier is closed, that path is
// a symbolic link to itself. The kubelet can neither resolve nor create it, so it does not create the container, and
// tries again later. Unlike a hook, the barrier therefore holds when the kubelet or the container runtime restarts.
//
// Rules belong to one sandbox, and the volume outlives it. So only a running proxy keeps the barrier open:
//
//   - The CSI driver creates the volume with a closed barrier, also after a reboot.
//   - The proxy closes the barrier first when it starts, and last when it exits. It needs no agent for that.
//   - A killed proxy leaves the barrier open, and its successor may be slow to close it. The kubelet waits for that in a
//     hook. A kubelet that restarts forgets the hook, but publishes the volume again, and the driver then closes a barrier
//     that no proxy holds.
package barrier

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/sys"
)

// SubPath is what the pod's own containers mount. It leads to an empty directory while the barrier is open.
const SubPath = "gate"

const (
	emptyDir     = "empty"
	pollInterval = 5 * time.Millisecond
)

// Barrier is the barrier in a directory, as its proxy holds it.
type Barrier struct{ dir *os.File }

// Hold closes the barrier in a directory, and keeps CloseAbandoned away from it until Release.
func Hold(ctx context.Context, dir string) (*Barrier, error) {
	if err := point(dir, SubPath); err != nil { // first, because CloseAbandoned leaves a locked barrier open
		return nil, err
	}
	f, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	err = sys.TryLock(f)
	for errors.Is(err, sys.ErrLocked) && clock.Sleep(ctx, pollInterval) {
		err = sys.TryLock(f)
	}
	if err != nil { // CloseAbandoned relies on the lock
		return nil, errors.Join(fmt.Errorf("locking %s: %w", dir, cmp.Or(ctx.Err(), err)), f.Close())
	}
	return &Barrier{f}, nil
}

// Open lets the pod's containers start.
func (g *Barrier) Open() error {
	if err := os.MkdirAll(filepath.Join(g.dir.Name(), emptyDir), 0o755); err != nil {
		return err
	}
	return point(g.dir.Name(), emptyDir)
}

// Release closes the barrier. Containers that have started keep running.
func (g *Barrier) Release() error {
	return errors.Join(point(g.dir.Name(), SubPath), sys.Unlock(g.dir))
}

// CloseAbandoned closes the barrier in a directory, unless a proxy holds it.
func CloseAbandoned(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer sys.Unlock(f)
	if err = sys.TryLock(f); errors.Is(err, sys.ErrLocked) {
		return nil
	}
	return cmp.Or(err, point(dir, SubPath))
}

// Closed reports whether a directory has a barrier that is closed.
func Closed(dir string) bool {
	target, _ := os.Readlink(filepath.Join(dir, SubPath))
	return target == SubPath
}

// Await returns once the barrier in a directory is not closed, or ctx ends.
func Await(ctx context.Context, dir string) {
	for Closed(dir) && clock.Sleep(ctx, pollInterval) {
	}
}

// point makes the barrier a link to target. It replaces the link atomically, because the kubelet would create a missing
// one as a directory. It follows no link, so root may use it in a pod's volume.
func point(dir, target string) error {
	next := filepath.Join(dir, SubPath+"."+rand.Text())
	if err := os.Symlink(target, next); err != nil {
		return err
	}
	return os.Rename(next, filepath.Join(dir, SubPath))
}

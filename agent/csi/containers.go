package csi

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"sync"
	"syscall"

	"github.com/chancery-project/chancery/sds/socket"
)

// Containers finds the main processes of the node's containers. It is safe for concurrent use.
//
// The main process is the oldest one in a container's cgroup: its children, probes and the commands of `kubectl exec`
// all start later. That holds whichever PID namespace the container has.
type Containers struct {
	// Of returns the pod and the container of a process, from the content of /proc/PID/cgroup. id is "" outside one.
	Of func(cgroups string) (podUID, id string)

	mu    sync.Mutex // guards what follows, and is held during a scan
	main  map[container]*mainProcess
	scans int
}

// container identifies a container. The ID alone would not do, because it comes from a pod's status.
type container struct{ podUID, id string }

// mainProcess is the main process of a container. It may have exited.
type mainProcess struct {
	socket.Peer
	reloading sync.Mutex // makes the volumes of a pod take turns
}

// find returns the main process of a container that has started, or nil. One scan of /proc serves all callers whose
// containers it finds. A caller keeps the result, so an update of the files needs no scan.
func (c *Containers) find(key container) (*mainProcess, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	// An earlier scan may have seen a process with which the runtime was only preparing the container.
	if p := c.main[key]; p != nil && p.Running() {
		return p, nil
	}
	err := c.scan()
	return c.main[key], err
}

// scan replaces c.main. mu is held.
func (c *Containers) scan() error {
	c.scans++
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return err
	}
	found := map[container]*mainProcess{}
	for _, e := range entries {
		pid, err := strconv.ParseInt(e.Name(), 10, 32)
		if err != nil {
			continue
		}
		key, err := c.around(int32(pid))
		if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ESRCH) {
			return err
		} else if key.id == "" {
			continue
		}
		// A process that exits meanwhile has a Start that is later than any other.
		p := socket.ProcessWith(int32(pid))
		if o := found[key]; o == nil || p.Start < o.Start || (p.Start == o.Start && p.PID < o.PID) {
			found[key] = &mainProcess{Peer: p}
		}
	}
	for key, old := range c.main {
		if p := found[key]; p != nil && p.Peer == old.Peer {
			found[key] = old
		}
	}
	c.main = found
	return nil
}

// around returns the container of a process.
func (c *Containers) around(pid int32) (key container, _ error) {
	cgroups, err := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid))
	key.podUID, key.id = c.Of(string(cgroups))
	return key, err
}

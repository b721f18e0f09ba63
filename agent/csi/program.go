package csi

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/sds/svidfiles"
)

// readyFile exists in a volume once its pod has been ready, and has the ID of the last container that was.
const readyFile = "..ready"

// Program is the svidfiles.Reloader of a volume. It signals the container that the volume's pod names. It is safe for
// concurrent use.
type Program struct {
	volume Volume
	// patience is how long a program may take to handle its signal, and the pod's status to follow a container's exit.
	patience time.Duration

	mu      sync.Mutex // guards all below
	request *delivery.Signal
	readyID string // the content of readyFile

	sought  string       // the ID of the container for which process and missing are set
	process *mainProcess // nil if there was none
	missing time.Time    // when it was first found absent

	written  time.Time           // as in the last call of Reload
	deferred *svidfiles.Deferred // the result of that call; nil if it has succeeded
}

// NewProgram returns the Program of a volume. It continues from the state that an earlier process has left there.
func NewProgram(v Volume) *Program {
	id, _ := os.ReadFile(filepath.Join(v.Dir, readyFile))
	return &Program{volume: v, patience: time.Minute, readyID: string(id)}
}

// Configure gives the volume's writer the reload that the pod now asks for, or none. s may be nil.
func (p *Program) Configure(w *svidfiles.Writer, s *delivery.Signal) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !slices.Contains(s.GetVolumes(), filepath.Base(filepath.Dir(p.volume.Dir))) {
		s = nil
	}
	if nameOf(s) != nameOf(p.request) {
		p.deferred = nil
	}
	p.request = s
	if s == nil {
		w.SetReloader(nil, "")
		return
	}
	if id := s.GetContainerId(); s.GetReady() && id != "" && id != p.readyID {
		p.readyID = id
		if err := w.Remember(readyFile, id); err != nil {
			p.volume.Logger.Warn("cannot record that the pod was ready", "reason", err.Error())
		}
	}
	w.SetReloader(p, nameOf(s))
}

// nameOf identifies a reload. With another signal or container, the files are reloaded again.
func nameOf(s *delivery.Signal) string { return s.GetName() + " " + s.GetContainerId() }

// Reload implements svidfiles.Reloader. Its only error is a *svidfiles.Deferred, so a pod cannot pause a rotation.
func (p *Program) Reload(ctx context.Context, written time.Time) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.written = written
	p.deferred = p.attempt(ctx, true)
	if p.deferred != nil {
		return p.deferred
	}
	return nil
}

// Outdated reports whether a reload that was deferred would now have another result.
func (p *Program) Outdated() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.deferred == nil {
		return false
	}
	now := p.attempt(context.Background(), false)
	return now == nil || *now != *p.deferred
}

// attempt returns nil if the program can be signaled, or needs no signal. With send, it signals it. mu is held.
func (p *Program) attempt(ctx context.Context, send bool) *svidfiles.Deferred {
	r := p.request
	if r.GetContainerId() == "" { // it reads the files when it starts
		return new(svidfiles.Deferred)
	}
	wasReady := p.readyID == r.GetContainerId()
	unconfirmed := func(fault bool, format string, args ...any) *svidfiles.Deferred {
		why := "container " + r.GetContainer() + " " + fmt.Sprintf(format, args...)
		return &svidfiles.Deferred{Why: why, Fault: fault && wasReady}
	}
	process, err := p.open()
	if err != nil {
		return unconfirmed(true, "cannot be signaled: %v", err)
	} else if process == nil {
		overdue := time.Since(p.missing) > p.patience
		if p.process != nil && (!overdue || !r.GetReady()) { // it has exited
			return new(svidfiles.Deferred)
		}
		return unconfirmed(overdue, "has no process that the CSI driver can see, as under gVisor or Kata; "+
			"ask for restarts instead")
	}
	defer process.Release()
	signal, err := svidfiles.ParseSignal(r.GetName())
	if err != nil {
		return unconfirmed(true, "asks for a signal that the CSI driver does not know; upgrade it")
	}
	started := p.process.Started()
	hasFiles := svidfiles.StartedAfter(started, p.written)
	starting := !wasReady || time.Since(started) < p.patience
	if p.readyID == "" && !hasFiles {
		return unconfirmed(false, "gets its signal once the pod is ready")
	}
	switch handles := p.process.Handles(signal); {
	case !handles && hasFiles && starting:
		return new(svidfiles.Deferred)
	case !handles:
		return unconfirmed(!starting, "neither catches nor blocks SIG%s in its main process; start the program with "+
			"exec, or change the annotation (docs/identities/files.md#reload-by-a-signal)", r.GetName())
	case hasFiles || !send:
		return nil
	}
	p.process.reloading.Lock()
	defer p.process.reloading.Unlock()
	if err := svidfiles.Send(ctx, process, signal); err != nil {
		return unconfirmed(err != os.ErrProcessDone, "cannot be signaled: %v", err)
	}
	return nil
}

// open returns the main process of the requested container, or nil if it has none. It looks for that process only
// once, so no other can take its place. The caller must release the result. mu is held.
func (p *Program) open() (_ *os.Process, err error) {
	_, id, _ := strings.Cut(p.request.GetContainerId(), "://")
	key := container{p.volume.PodUID, id}
	if p.sought != p.request.GetContainerId() {
		p.sought = ""
		p.process, err = p.volume.Containers.find(key)
		if err != nil {
			return nil, err
		}
		p.sought = p.request.GetContainerId()
		p.missing = time.Time{}
	}
	if p.process != nil {
		// This opens a pidfd, so a signal reaches the process that passes the checks, or none.
		process, err := os.FindProcess(int(p.process.PID))
		if err != nil {
			return nil, err
		}
		if actual, _ := p.volume.Containers.around(p.process.PID); actual == key && p.process.Running() {
			return process, nil
		}
		_ = process.Release()
	}
	if p.missing.IsZero() {
		p.missing = time.Now()
	}
	return nil, nil
}

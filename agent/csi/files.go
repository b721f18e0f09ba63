package csi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube/volumes"
)

// A volume with the attribute `files` is a tmpfs with the pod's SVID, which a writer in this process keeps up to
// date. The mounts are the only state, so a restarted driver finds its volumes in the mount table. A mount's source
// tells its format, and its size whether it has CRLs.

const (
	// volumeSize has room for two sets of files with the largest CRLs. A tmpfs takes only the memory that it uses.
	volumeSize, sizeWithoutCRLs = "size=16384k", "size=4096k" // as the kernel prints them
	// storesSuffix ends the source of a volume with PKCS#12 stores.
	storesSuffix = ":" + volumes.PKCS12
	// maxPodVolumes keeps one pod from exhausting the driver's memory.
	maxPodVolumes = 8
	// firstFilesWait is how long the kubelet is kept waiting. It reports a failure as an Event, and tries again.
	firstFilesWait = 10 * time.Second
)

// targetPath matches the kubelet's path for a volume, below its directory. It captures the pod's UID in
// /pods/UID/volumes/kubernetes.io~csi/VOLUME/mount.
var targetPath = text.NewPattern(`^/pods/([^/]+)/volumes/kubernetes\.io~csi/[^/]+/mount$`)

// Content is what a volume's attributes choose.
type Content struct {
	Format string
	NoCRLs bool
}

// Volume is the task of one writer.
type Volume struct {
	Content
	Socket, Dir, PodUID string
	Memory              *Memory
	Containers          *Containers
	// Group may read the files. If it is 0, every user of the pod may, as in a Secret's volume.
	Group  int
	Logger *slog.Logger
	// Report receives nil after each write, and every failure.
	Report func(error)
}

// writer is the running writer of a volume.
type writer struct {
	podUID  string
	stop    func()                // returns once it has closed its files
	written chan struct{}         // gets a value after each successful write
	failure atomic.Pointer[error] // the last one; never nil
}

// podOf returns the UID of a volume's pod, or "". Only the target path tells: without podInfoOnMount, a pod's author
// sets every key of the volume's context.
func (d *driver) podOf(target string) string {
	rest, _ := strings.CutPrefix(target, filepath.Clean(d.KubeletDir))
	if m := targetPath.FindStringSubmatch(rest); m != nil {
		return m[1]
	}
	return ""
}

// publishFiles returns once a volume has its files. group is the pod's fsGroup, or empty.
func (d *driver) publishFiles(ctx context.Context, target string, c Content, group string) error {
	if err := volumes.CheckFormat(c.Format); err != nil {
		return status.Errorf(codes.InvalidArgument, "the volume's %v", err)
	}
	w, err := d.mountFiles(target, c, group)
	if err != nil {
		return err
	}
	if _, err := os.Stat(filepath.Join(target, "bundle.pem")); err == nil { // the kubelet has restarted
		return nil
	}
	select {
	case <-w.written:
		notify.Wake(w.written) // a repeated call must not end the writer, even if the volume was unmounted since
		return nil
	case <-ctx.Done():
	case <-d.stopping:
	case <-time.After(firstFilesWait):
	}
	reason := *w.failure.Load()
	// After FailedPrecondition, the kubelet does not unpublish the volume, so it is unmounted here.
	return status.Errorf(codes.FailedPrecondition, "the pod has no SVID: %v", errors.Join(reason, d.unmount(target)))
}

// mountFiles returns a volume's writer. If there is none, it mounts the volume and starts one.
func (d *driver) mountFiles(target string, c Content, group string) (*writer, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if w := d.writers[target]; w != nil {
		return w, nil
	}
	podUID := d.podOf(target)
	gid, err := strconv.ParseUint(cmp.Or(group, "0"), 10, 31)
	if err != nil {
		return nil, status.Errorf(codes.InvalidArgument, "unexpected group %.20q", group)
	}
	mounted := 0
	for _, w := range d.writers {
		if w.podUID == podUID {
			mounted++
		}
	}
	if mounted >= maxPodVolumes {
		return nil, status.Errorf(codes.InvalidArgument,
			"a pod can have %d volumes with files; its containers can share one", maxPodVolumes)
	}
	source := d.Name
	if c.Format == volumes.PKCS12 {
		source += storesSuffix
	}
	size := volumeSize
	if c.NoCRLs {
		size = sizeWithoutCRLs
	}
	options := fmt.Sprintf("%s,mode=0755,gid=%d", size, gid)
	if err := mountTmpfs(source, target, options); err != nil {
		return nil, status.Errorf(codes.Internal, "mounting %s: %v", target, err)
	}
	return d.startWriter(target, c, int(gid)), nil
}

// resume finds the volumes that an earlier process has mounted, and starts a writer for each with files.
func (d *driver) resume() error {
	mounts, err := os.ReadFile("/proc/self/mounts")
	d.mu.Lock()
	defer d.mu.Unlock()
	for line := range strings.Lines(string(mounts)) {
		var source, escaped, kind, options string
		fmt.Sscan(line, &source, &escaped, &kind, &options)
		c := Content{Format: volumes.PEM, NoCRLs: strings.Contains(options, sizeWithoutCRLs)}
		if source == d.Name+storesSuffix {
			source = d.Name
			c.Format = volumes.PKCS12
		}
		target, _ := strconv.Unquote(`"` + escaped + `"`) // the kernel writes a space as \040
		if d.podOf(target) == "" {
			continue
		}
		if d.isOwn(target) {
			d.published.Store(target, time.Time{})
		}
		if source != d.Name || kind != "tmpfs" || d.writers[target] != nil {
			continue
		}
		if info, err := os.Stat(target); err == nil {
			owner, _ := sys.IDOf(info)
			d.startWriter(target, c, int(owner.GID))
		}
	}
	return err
}

// startWriter runs a writer until it is stopped. mu is held.
func (d *driver) startWriter(target string, c Content, group int) *writer {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	w := &writer{podUID: d.podOf(target), written: make(chan struct{}, 1), stop: func() { cancel(); <-done }}
	w.failure.Store(new(errors.New("the agent has none yet; `chancery why NAMESPACE/POD` tells why")))
	v := Volume{
		Content: c, Socket: d.Socket, Dir: target, PodUID: w.podUID, Memory: d.Memory, Group: group,
		Containers: d.Containers, Logger: d.Logger.With("pod_uid", w.podUID),
	}
	d.Memory.count(v, 1)
	v.Report = func(err error) {
		if err == nil {
			notify.Wake(w.written)
		} else if last := w.failure.Swap(&err); (*last).Error() != err.Error() {
			v.Logger.Info("a volume is not being updated; retrying", "reason", err.Error())
		}
	}
	go func() {
		defer close(done)
		defer d.Memory.count(v, -1)
		task.Loop{}.RunTimed(ctx, func(ctx context.Context) (time.Duration, error) {
			if err := d.Write(ctx, v); err != nil {
				v.Report(err)
			}
			return time.Second, nil
		})
	}()
	d.writers[target] = w
	return w
}

// stopWriters leaves the volumes mounted, for the next process.
func (d *driver) stopWriters() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, w := range d.writers {
		w.stop()
	}
}

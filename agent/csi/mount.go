package csi

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/kube/volumes"
)

// relabelSuffix, appended to SocketDir, names an optional writable mount of the same directory, through which the
// driver sets SELinux labels. SocketDir stays read-only, because the mounts of pods inherit that.
const relabelSuffix = "-relabel"

func (d *driver) checkTarget(path string) error {
	if pods := filepath.Join(d.KubeletDir, "pods"); !strings.HasPrefix(filepath.Clean(path), pods+"/") {
		return status.Errorf(codes.InvalidArgument, "target path %q is not under %s; check --kubelet-dir", path, pods)
	}
	return nil
}

func (d *driver) NodePublishVolume(
	ctx context.Context, r *spec.NodePublishVolumeRequest,
) (*spec.NodePublishVolumeResponse, error) {
	target := filepath.Clean(r.GetTargetPath())
	if err := d.publish(ctx, target, r); err != nil {
		return nil, err
	}
	d.published.LoadOrStore(target, time.Now())
	return &spec.NodePublishVolumeResponse{}, nil
}

// publish mounts a volume of any kind.
func (d *driver) publish(ctx context.Context, target string, r *spec.NodePublishVolumeRequest) error {
	if err := d.checkTarget(target); err != nil {
		return err
	}
	format, hasFiles := r.GetVolumeContext()[volumes.Files]
	kind, ofExtension := d.kinds[format]
	// The container runtime makes the mount read-only. A remount here would not propagate to the host.
	if !r.GetReadonly() && !kind.Writable {
		return status.Error(codes.InvalidArgument, "the volume must set csi.readOnly: true")
	}
	publish := d.publishSocket
	switch {
	case hasFiles && d.podOf(target) == "":
		return status.Errorf(codes.InvalidArgument, "unexpected target path %q", target)
	case ofExtension:
		publish = func(target string) error { return kind.Publish(d.targetAt(target)) }
	case hasFiles:
		c := Content{Format: format, NoCRLs: r.GetVolumeContext()[volumes.CRL] == volumes.NoCRL}
		group := r.GetVolumeCapability().GetMount().GetVolumeMountGroup()
		return d.publishFiles(ctx, target, c, group)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := publish(target); err != nil {
		return status.Errorf(codes.Internal, "mounting %s: %v", target, err)
	}
	return nil
}

func (d *driver) publishSocket(target string) error {
	shareWithPods(filepath.Clean(d.SocketDir)+relabelSuffix, d.Logger)
	return bind(d.SocketDir, target)
}

// shareWithPods sets the SELinux labels that let confined pods use a directory. It only logs a failure.
func shareWithPods(dir string, logger *slog.Logger) {
	if err := relabel(dir); err != nil {
		logger.Warn("cannot label a volume for SELinux; confined pods may be denied", "reason", err.Error())
	}
}

func mountTmpfs(source, target, options string) error {
	if err := sys.MkdirAll(target, 0o755); err != nil {
		return err
	}
	return sys.At(target+"/.", func(path string) error { return sys.MountTmpfs(source, path, options) })
}

// bind mounts source on target, unless it is mounted there already.
func bind(source, target string) error {
	want, err := os.Stat(source)
	if err != nil {
		return err
	}
	if have, err := os.Stat(target); err == nil && os.SameFile(want, have) {
		return nil
	}
	if err := sys.MkdirAll(target, 0o755); err != nil {
		return err
	}
	return sys.Between(source+"/.", target+"/.", sys.BindMount) // mount follows the last element
}

func (d *driver) NodeUnpublishVolume(
	_ context.Context, r *spec.NodeUnpublishVolumeRequest,
) (*spec.NodeUnpublishVolumeResponse, error) {
	target := filepath.Clean(r.GetTargetPath())
	if err := d.checkTarget(target); err != nil {
		return nil, err
	}
	return &spec.NodeUnpublishVolumeResponse{}, d.unmount(target)
}

// unmount removes a volume of any kind.
func (d *driver) unmount(target string) (err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.published.Delete(target)
	if w := d.writers[target]; w != nil {
		w.stop()
		delete(d.writers, target)
	}
	for err == nil { // mounts can be stacked
		err = sys.At(target, sys.Unmount)
	}
	if errors.Is(err, syscall.EINVAL) { // not a mount point
		err = sys.Remove(target)
	}
	if errors.Is(err, syscall.ENOTEMPTY) && d.podOf(target) != "" { // files on the node's disk would block the deletion
		err = sys.RemoveAll(target)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return status.Errorf(codes.Internal, "unmounting %s: %v", target, err)
	}
	return nil
}

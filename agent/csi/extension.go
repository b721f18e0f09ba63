package csi

import (
	"fmt"
	"log/slog"
	"path/filepath"
)

// Extension returns further kinds of volumes. Each driver calls it once.
type Extension func() []VolumeKind

// VolumeKind is a kind of volume that an extension supplies. The driver unmounts such a volume like any other.
type VolumeKind struct {
	Files    string // the value of the attribute `files` that selects the kind
	Writable bool   // the volume need not set csi.readOnly
	// Publish mounts a volume. A restarted kubelet calls again for a volume that is in place. A driver makes one call at
	// a time.
	Publish func(Target) error
}

// Target is the place at which the kubelet wants a volume.
type Target struct {
	Path string
	// Storage is a directory for the volume's content, which may not exist yet. It is among the pod's own on the node's
	// disk, so the kubelet removes it with the pod.
	Storage string

	driver string
	logger *slog.Logger
}

// BindStorage mounts the directory Storage as the volume, and lets confined pods use it.
func (t Target) BindStorage() error {
	shareWithPods(t.Storage, t.logger)
	return bind(t.Storage, t.Path)
}

// MountTmpfs mounts an empty tmpfs as the volume. owner is its user and its group. name appears in the mount table.
func (t Target) MountTmpfs(name string, owner int) error {
	return mountTmpfs(t.driver+":"+name, t.Path, fmt.Sprintf("%s,mode=0755,uid=%d,gid=%[2]d", volumeSize, owner))
}

func (d *driver) targetAt(path string) Target {
	volume := filepath.Base(filepath.Dir(path))
	storage := filepath.Join(d.KubeletDir, "pods", d.podOf(path), "plugins", d.Name, volume)
	return Target{Path: path, Storage: storage, driver: d.Name, logger: d.Logger}
}

func kindsOf(extensions []Extension) map[string]VolumeKind {
	kinds := map[string]VolumeKind{}
	for _, x := range extensions {
		for _, kind := range x() {
			kinds[kind.Files] = kind
		}
	}
	return kinds
}

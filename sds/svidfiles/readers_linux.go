package svidfiles

import (
	"slices"

	"golang.org/x/sys/unix"
)

// keepAccessTime is the open flag that keeps the writer's own reads from changing the access time.
const keepAccessTime = unix.O_NOATIME

// sharedFileSystems may serve a read from a cache, without changing the access time.
var sharedFileSystems = []uint32{unix.NFS_SUPER_MAGIC, unix.CIFS_SUPER_MAGIC, unix.SMB2_SUPER_MAGIC,
	unix.CEPH_SUPER_MAGIC, unix.V9FS_MAGIC, unix.FUSE_SUPER_MAGIC}

// wasRead reports whether any of some files of a set was read, and whether a read would show.
func (h *handle) wasRead(names ...string) (read, visible bool) {
	fd := int(h.file.Fd())
	mount := unix.Statfs_t{}
	stat := unix.Stat_t{}
	for _, name := range names {
		if unix.Fstatat(fd, name, &stat, unix.AT_SYMLINK_NOFOLLOW) == nil && stat.Atim.Nano() > stat.Mtim.Nano() {
			return true, true
		}
	}
	local := unix.Fstatfs(fd, &mount) == nil && !slices.Contains(sharedFileSystems, uint32(mount.Type))
	return false, local && mount.Flags&unix.ST_NOATIME == 0 && stat.Mtim.Nsec != 0 // whole seconds hide a quick read
}

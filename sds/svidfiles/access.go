package svidfiles

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"strconv"

	"github.com/chancery-project/chancery/internal/sys"
)

// Access is the permissions of the files. Make one with ParseAccess.
type Access struct {
	public, secret fs.FileMode
	gid            int // -1 keeps the default group
}

// ParseAccess parses the octal modes of files without and with a private key, and a group name or number. Each may be
// empty. The modes default to 0600, or to 0640 with a group.
func ParseAccess(mode, keyMode, group string) (Access, error) {
	a := Access{gid: -1}
	usual := "0600"
	var err error
	if group != "" {
		usual = "0640"
		a.gid, err = lookupGroup(group)
		if err != nil {
			return Access{}, err
		}
	}
	a.public, err = parseMode(cmp.Or(mode, usual), 0o644)
	if err != nil {
		return Access{}, fmt.Errorf("invalid --mode %w", err)
	}
	a.secret, err = parseMode(cmp.Or(keyMode, usual), 0o640)
	if err != nil {
		return Access{}, fmt.Errorf("invalid --key-mode %w; use --group to share the key", err)
	}
	return a, nil
}

// VolumeAccess returns the permissions for a volume that only one pod can reach. Without a group other than root's,
// all its users can read the key, because the pod's user is not known.
func VolumeAccess(gid int) Access {
	if gid == 0 {
		return Access{public: 0o644, secret: 0o644}
	}
	return Access{public: 0o644, secret: 0o640, gid: gid}
}

// parseMode parses an octal mode that lets the owner read, and has no bits beyond most.
func parseMode(s string, most fs.FileMode) (fs.FileMode, error) {
	n, err := strconv.ParseUint(s, 8, 32)
	if mode := fs.FileMode(n); err == nil && mode&^most == 0 && mode&0o400 != 0 {
		return mode, nil
	}
	return 0, fmt.Errorf("%q: expected an octal mode that allows at least 0400 and at most %04o", s, most)
}

func lookupGroup(group string) (int, error) {
	if n, err := strconv.ParseUint(group, 10, 31); err == nil {
		return int(n), nil
	}
	g, err := user.LookupGroup(group)
	if err != nil {
		return 0, fmt.Errorf("invalid --group: %w; specify a name from /etc/group or a number", err)
	}
	return strconv.Atoi(g.Gid)
}

// sharesKey reports whether any user but the writer's own can read the private key.
func (a Access) sharesKey() bool { return a.secret&0o044 != 0 }

func (a Access) modeOf(f file) fs.FileMode {
	if f.secret {
		return a.secret
	}
	return a.public
}

// directoryMode returns the mode of a directory: the group and others may list and enter it if they may read one of the
// files.
func (a Access) directoryMode() fs.FileMode {
	read := (a.public | a.secret) & 0o044
	return 0o700 | read | read>>2
}

// apply sets the group before the mode, so that the default group never has access.
func (a Access) apply(f *os.File, mode fs.FileMode) error {
	if a.gid >= 0 {
		if err := f.Chown(-1, a.gid); errors.Is(err, fs.ErrPermission) {
			return fmt.Errorf("cannot give the files to group %d: this user (uid %d) must be a member of it",
				a.gid, os.Getuid())
		} else if err != nil {
			return err
		}
	}
	return f.Chmod(mode)
}

// applied reports whether a regular file has the group and mode.
func (a Access) applied(info fs.FileInfo, mode fs.FileMode) bool {
	id, _ := sys.IDOf(info)
	return info.Mode() == mode && (a.gid < 0 || int(id.GID) == a.gid)
}

// checkReachable fails if a directory's mode keeps out users who may read the files in it.
func (a Access) checkReachable(dir string) error {
	info, err := os.Stat(dir)
	if err != nil {
		return err
	}
	id, _ := sys.IDOf(info)
	has := info.Mode().Perm()
	needs := a.directoryMode()
	groupEnters := has&0o010 != 0 && (a.gid < 0 || int(id.GID) == a.gid)
	if has&0o001 == 0 && (needs&0o001 != 0 || (needs&0o010 != 0 && !groupEnters)) {
		return fmt.Errorf("%s has mode %04o and group %d, which keeps out users who may read the files; "+
			"change it with chmod or chgrp", dir, has, id.GID)
	}
	return nil
}

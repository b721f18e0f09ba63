package csi

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/chancery-project/chancery/internal/sys"
)

const (
	labelAttribute = "security.selinux"
	// sharedLabel has no MCS categories, so every confined container may use the file.
	sharedLabel = "system_u:object_r:container_file_t:s0\x00"
)

// relabel lets containers that SELinux confines use a directory and its entries. It does nothing if dir is missing.
func relabel(dir string) error {
	// The directory comes first, because new entries inherit its type.
	if err := sys.At(dir, share); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		if e := sys.At(filepath.Join(dir, entry.Name()), share); !errors.Is(e, fs.ErrNotExist) {
			err = errors.Join(err, e)
		}
	}
	return err
}

// defaultTypes are those that container-selinux gives to new files in /run and in the kubelet's directory. Any other
// comes from another policy, such as Bottlerocket's, or from an admin.
var defaultTypes = []string{"var_run_t", "container_var_run_t", "var_lib_t", "container_var_lib_t"}

// share gives a file sharedLabel, if its label (USER:ROLE:TYPE:LEVEL) has one of the defaultTypes.
func share(path string) error {
	label := make([]byte, 4096)
	n, err := unix.Lgetxattr(path, labelAttribute, label)
	if errors.Is(err, unix.ENODATA) || errors.Is(err, unix.ENOTSUP) {
		return nil
	} else if err != nil {
		return &fs.PathError{Op: "lgetxattr", Path: path, Err: err}
	}
	fields := strings.Split(string(label[:n]), ":")
	if len(fields) < 4 || !slices.Contains(defaultTypes, fields[2]) {
		return nil
	}
	if err := unix.Lsetxattr(path, labelAttribute, []byte(sharedLabel), 0); err != nil {
		return &fs.PathError{Op: "lsetxattr", Path: path, Err: err}
	}
	return nil
}

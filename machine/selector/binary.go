package selector

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// binary is the file that a process executes.
type binary struct {
	name string // in the process's mount namespace, so it proves nothing by itself
	info fs.FileInfo
}

// readBinary returns the binary of the process whose directory in /proc is dir.
func readBinary(dir string) (binary, error) {
	name, err := os.Readlink(dir + "/exe")
	if err != nil {
		return binary{}, unreadable(err)
	}
	info, err := os.Stat(dir + "/exe")
	if err != nil {
		return binary{}, unreadable(err)
	}
	return binary{name, info}, nil
}

// isAt reports whether the binary is the file that the agent sees at path. Comparing files, not mount namespaces,
// admits a sandboxed service and excludes a container's own file of that name.
func (b binary) isAt(path string) (bool, error) {
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		path = resolved
	}
	if b.name == path+" (deleted)" {
		return false, &Error{ReasonBinaryDeleted,
			fmt.Errorf("%s was deleted or replaced after the process started; restart the process", path)}
	}
	if b.name != path {
		return false, nil
	}
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return false, unreadable(err)
	}
	return os.SameFile(info, b.info), nil
}

// unreadable wraps an error from reading a binary. For a permission error, it names the capabilities that are needed.
func unreadable(err error) error {
	if errors.Is(err, fs.ErrPermission) {
		err = fmt.Errorf("%w; the agent needs CAP_SYS_PTRACE and CAP_DAC_READ_SEARCH", err)
	}
	return &Error{ReasonBinaryUnreadable, err}
}

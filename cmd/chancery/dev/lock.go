package dev

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/chancery-project/chancery/internal/sys"
)

// lockDir locks the directory against other dev processes. The kernel releases the lock when the process exits.
func lockDir(dir string) (*os.File, error) {
	f, err := sys.OpenFile(filepath.Join(dir, "dev.lock"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("locking the directory: %w", err)
	}
	err = sys.TryLock(f)
	if errors.Is(err, sys.ErrLocked) {
		owner := make([]byte, 20)
		n, _ := f.Read(owner)
		f.Close()
		return nil, inUse(dir, fmt.Errorf("another `chancery dev` is running there (pid %s)",
			strings.TrimSpace(string(owner[:n]))))
	}
	if err == nil {
		err = f.Truncate(0)
	}
	if err == nil {
		_, err = f.WriteString(strconv.Itoa(os.Getpid()) + "\n")
	}
	if err != nil {
		f.Close()
		return nil, fmt.Errorf("locking directory %s: %w", dir, err)
	}
	return f, nil
}

// inUse returns the error for a directory that another process is using.
func inUse(dir string, why error) error {
	return fmt.Errorf(
		"directory %s is in use: %w. Use that instance (chancery svid fetch --socket %s), stop it, or choose "+
			"another directory with --dir",
		dir, why, filepath.Join(dir, socketName))
}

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

// hold keeps other dev processes out of a folder, before anything in it is touched. The kernel lets go of it with the
// process.
func hold(dir string) (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(dir, "dev.lock"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("locking the directory: %w", err)
	}
	err = sys.TryLock(f)
	if errors.Is(err, sys.ErrLocked) {
		owner := make([]byte, 20)
		n, _ := f.Read(owner)
		f.Close()
		return nil, held(dir, fmt.Errorf("another `chancery dev` is running there (pid %s)",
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

// held says what to do about a folder that another process works in.
func held(dir string, why error) error {
	return fmt.Errorf(
		"directory %s is in use: %w. Use that instance (chancery svid fetch --socket %s), stop it, or choose "+
			"another directory with --dir",
		dir, why, filepath.Join(dir, socketName))
}

//go:build !linux

package sys

import (
	"io/fs"
	"os"
)

func pin(path string) (name string, release func(), err error) { return path, func() {}, nil }

func giveDirectory(string) error { return nil }

// OpenFile is os.OpenFile.
func OpenFile(path string, flag int, mode fs.FileMode) (*os.File, error) {
	return os.OpenFile(path, flag, mode)
}

// ChmodSocket is os.Chmod.
func ChmodSocket(path string, mode fs.FileMode) error { return os.Chmod(path, mode) }

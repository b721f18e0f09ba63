package agent

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/chancery-project/chancery/internal/sys"
)

// checkAliases validates the further file names of a socket.
func checkAliases(aliases []string, socket string) error {
	for i, name := range aliases {
		isFileName := filepath.IsLocal(name) && name != "." && !strings.ContainsAny(name, "/\x00")
		if !isFileName || name == filepath.Base(socket) {
			return fmt.Errorf("socketAliases[%d]: %.80q must be a plain file name, and not the socket's own", i, name)
		}
	}
	return nil
}

// link creates the socket's aliases. They are relative, so that they work wherever the directory is mounted.
func (k *keptSocket) link() error {
	dir, target := filepath.Split(k.path)
	for _, name := range k.aliases {
		path := filepath.Join(dir, name)
		err := sys.At(path, func(at string) error { return os.Symlink(target, at) })
		if errors.Is(err, fs.ErrExist) {
			if have, _ := os.Readlink(path); have == target {
				continue
			}
			return fmt.Errorf("%s exists and is not a link to %s; stop the program that uses it, and remove it",
				path, target)
		} else if err != nil {
			return fmt.Errorf("creating %s: %w", path, err)
		}
	}
	return nil
}

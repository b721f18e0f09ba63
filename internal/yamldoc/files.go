package yamldoc

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// MaxFiles limits the number of files, and of directories, in a directory tree.
const MaxFiles = 10_000

// Files returns path itself if it is not a directory, or else the files below it, sorted by name: those with the
// extension .yaml, .yml or .json, and those with the given base names.
//
// It follows symlinks and skips hidden names, so each file of a ConfigMap volume is listed once. A broken symlink with
// one of these extensions is listed, so that reading it fails. Anything else that may have held objects is an error, so
// that they are not treated as deleted: an unreadable directory, any other broken symlink, or a pipe or device with one
// of these extensions.
func Files(path string, names ...string) ([]string, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if !info.IsDir() {
		return []string{path}, nil
	}
	l := listing{top: path, also: names}
	if err := l.add(path, []fs.FileInfo{info}); err != nil {
		return nil, err
	}
	return l.files, nil
}

// listing is what was found so far below top.
type listing struct {
	top         string
	also        []string // base names that are listed whatever their extension
	files       []string
	directories int
}

// add lists a directory. within holds it and its ancestors, to detect symlink loops.
func (l *listing) add(dir string, within []fs.FileInfo) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	l.directories++
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), ".") {
			continue
		}
		name := filepath.Join(dir, e.Name())
		wanted := slices.Contains([]string{".yaml", ".yml", ".json"}, strings.ToLower(filepath.Ext(name))) ||
			slices.Contains(l.also, e.Name())
		switch info, err := os.Stat(name); {
		case err != nil && e.IsDir():
			return err
		case err != nil && !wanted && e.Type() == fs.ModeSymlink:
			return fmt.Errorf("%s is a broken symlink, possibly to a policy directory; fix or remove it: %w", name, err)
		case err != nil || info.Mode().IsRegular(): // a broken symlink is listed, so that reading it fails
			if wanted {
				l.files = append(l.files, name)
			}
		case !info.IsDir():
			if wanted {
				return fmt.Errorf("%s should be a regular file", name)
			}
		case !slices.ContainsFunc(within, func(above fs.FileInfo) bool { return os.SameFile(above, info) }):
			// It is a directory, and not a symlink back to one of its ancestors.
			if err := l.add(name, append(within, info)); err != nil {
				return err
			}
		}
		if max(len(l.files), l.directories) > MaxFiles {
			return fmt.Errorf("%s has more than %d files or directories; put several objects into one file",
				l.top, MaxFiles)
		}
	}
	return nil
}

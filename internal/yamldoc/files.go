package yamldoc

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// MaxFiles bounds the files of a folder with all below it, and likewise its folders.
const MaxFiles = 10_000

// Files returns the files that a path stands for, in the order of their names: itself, or, of a folder and all below it, those whose names end in .yaml,
// .yml or .json. Commands and servers both go by it, so that what was checked is what is enforced.
//
// Links are followed and hidden names left out, which is how the volume of a ConfigMap has each file once. A link to nothing that is named as such a
// file is listed, for the reader to complain of. Whatever else may have held objects is an error, lest they count as taken away: a folder that cannot be
// read, any other link to nothing, a pipe or device of such a name.
func Files(path string) ([]string, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if !info.IsDir() {
		return []string{path}, nil
	}
	l := listing{top: path}
	if err := l.add(path, []fs.FileInfo{info}); err != nil {
		return nil, err
	}
	return l.files, nil
}

// listing is what was found so far below top.
type listing struct {
	top     string
	files   []string
	folders int
}

// add lists a folder; within are that folder and those that it lies in.
func (l *listing) add(folder string, within []fs.FileInfo) error {
	entries, err := os.ReadDir(folder)
	if err != nil {
		return err
	}
	l.folders++
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), ".") {
			continue
		}
		name := filepath.Join(folder, e.Name())
		counts := slices.Contains([]string{".yaml", ".yml", ".json"}, filepath.Ext(name))
		switch info, err := os.Stat(name); {
		case err != nil && e.IsDir():
			return err
		case err != nil && !counts && e.Type() == fs.ModeSymlink:
			return fmt.Errorf("%s is a broken symlink, possibly to a policy directory; fix or remove it: %w", name, err)
		case err != nil || info.Mode().IsRegular():
			if counts {
				l.files = append(l.files, name)
			}
		case !info.IsDir():
			if counts {
				return fmt.Errorf("%s should be a regular file", name)
			}
		case !slices.ContainsFunc(within, func(above fs.FileInfo) bool { return os.SameFile(above, info) }):
			if err := l.add(name, append(within, info)); err != nil {
				return err
			}
		}
		if max(len(l.files), l.folders) > MaxFiles {
			return fmt.Errorf("%s has more than %d files or directories; put several objects into one file",
				l.top, MaxFiles)
		}
	}
	return nil
}

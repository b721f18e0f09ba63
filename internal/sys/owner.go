package sys

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
)

// owners maps each absolute path prefix that was passed to KeepOwner to the FileID of its owner.
var owners sync.Map

// KeepOwner declares that dir holds the state of the user who owns it, as do the other paths, which may be files or
// directories elsewhere. If this process is root on Linux, OpenFile and Mkdir from then on give that user what they
// create there, so a command that runs as root does not lock out a service that does not. That includes missing parent
// directories, and files whose names extend one of the paths, such as locks and temporary files.
//
// Existing files never change their owner, because the user could have linked or moved them there. If dir does not
// exist, its nearest ancestor decides. A directory that everyone can write, such as /tmp, is not one user's.
func KeepOwner(dir string, paths ...string) {
	dir, err := filepath.Abs(dir)
	if err != nil || os.Geteuid() != 0 {
		return
	}
	owner, ok := DirectoryOwner(dir)
	for _, prefix := range append([]string{dir + string(filepath.Separator)}, paths...) {
		switch {
		case prefix == "":
		case ok:
			owners.Store(absolutePrefix(prefix), owner)
		default:
			owners.Delete(absolutePrefix(prefix))
		}
	}
}

// absolutePrefix makes a path absolute, and keeps a trailing separator.
func absolutePrefix(path string) string {
	abs, err := filepath.Abs(path)
	if err != nil {
		return path
	}
	if os.IsPathSeparator(path[len(path)-1]) && !os.IsPathSeparator(abs[len(abs)-1]) {
		abs += string(filepath.Separator)
	}
	return abs
}

// DirectoryOwner returns the user whose state a directory holds; see KeepOwner. It reports false for root.
func DirectoryOwner(dir string) (FileID, bool) {
	info, err := os.Stat(dir)
	if up := filepath.Dir(dir); os.IsNotExist(err) && up != dir {
		return DirectoryOwner(up)
	} else if err != nil {
		return FileID{}, false
	}
	id, ok := IDOf(info)
	return id, ok && id.UID != 0 && info.Mode()&0o002 == 0
}

// ownerFor returns the user who should own a new file or directory. The longest matching prefix in owners decides. A
// new directory also matches the prefixes below it, because it is their missing parent.
func ownerFor(path string, kind fs.FileMode) (owner FileID, ok bool) {
	var abs, longest string
	for key, value := range owners.Range {
		if abs == "" && path != "" {
			abs = absolutePrefix(filepath.Clean(path))
		}
		prefix := key.(string)
		parent := kind.IsDir() && strings.HasPrefix(prefix, abs+string(filepath.Separator))
		if (parent || strings.HasPrefix(abs, prefix)) && len(prefix) > len(longest) {
			owner = value.(FileID)
			ok = true
			longest = prefix
		}
	}
	return owner, ok
}

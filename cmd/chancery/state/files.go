package state

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/chancery-project/chancery/internal/sys"
)

// planFiles returns the directories that the import creates, and an error if it could not write one of its files.
func (r *restoring) planFiles() (missing []string, err error) {
	settings := r.settings.Store()
	if _, err := os.Stat(r.settings.State.Dir); err != nil && settings.Shared() {
		// Without that directory, not even a dry run can open a shared store.
		return nil, fmt.Errorf("state.dir: %w; create that directory", err)
	}
	appended := []string{r.settings.AuditLog}
	if !settings.Shared() {
		appended = append(appended, r.settings.State.SQLite, r.settings.State.SQLite+".lock")
	}
	replaced := []string{settings.MarkFile(), settings.Beside("roots.pem")}
	for _, path := range slices.Concat(appended, replaced) {
		info, statErr := os.Stat(path)
		var problem error
		switch dir := filepath.Dir(path); {
		case statErr == nil && info.IsDir():
			problem = errors.New("it is a directory")
		case statErr == nil && slices.Contains(appended, path):
			problem = sys.Access(path, canWrite)
		case statErr != nil && !errors.Is(statErr, fs.ErrNotExist):
			problem = statErr
		default:
			parent := existingParent(dir)
			if problem = sys.Access(parent, canWrite); parent != dir && !slices.Contains(missing, dir) {
				missing = append(missing, dir)
			}
		}
		if problem != nil && err == nil {
			err = fmt.Errorf("cannot write %s: %w", path, problem)
		}
	}
	return missing, err
}

// canWrite is W_OK of access(2).
const canWrite = 2

// existingParent returns dir, or its nearest ancestor that exists.
func existingParent(dir string) string {
	for {
		if _, err := os.Lstat(dir); err == nil || dir == filepath.Dir(dir) {
			return dir
		}
		dir = filepath.Dir(dir)
	}
}

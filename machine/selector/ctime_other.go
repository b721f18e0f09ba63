//go:build !linux

package selector

import (
	"io/fs"
	"time"
)

// changeTime reports that a file's ctime is unknown. Nothing about files is therefore cached on these systems.
func changeTime(fs.FileInfo) (time.Time, bool) { return time.Time{}, false }

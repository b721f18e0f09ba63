package selector

import (
	"io/fs"
	"syscall"
	"time"
)

// changeTime returns a file's ctime, and whether it is known.
func changeTime(info fs.FileInfo) (time.Time, bool) {
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return time.Time{}, false
	}
	return time.Unix(st.Ctim.Unix()), true
}

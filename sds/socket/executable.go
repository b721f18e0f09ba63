package socket

import (
	"fmt"
	"os"

	"github.com/chancery-project/chancery/internal/sys"
)

// executableOf identifies the file that a peer executes now. It is zero if that is unknown.
func executableOf(p Peer) (id sys.FileID) {
	if info, err := os.Stat(fmt.Sprintf("/proc/%d/exe", p.PID)); err == nil {
		id, _ = sys.IDOf(info)
	}
	return sys.FileID{Device: id.Device, Inode: id.Inode}
}

// SameExecutable reports whether the process is known to execute the same file as when its connection was accepted. A
// process keeps its PID across exec, so it could otherwise pass its connection to a child and then turn into another
// program. Call it after reading /proc/PID/exe. It needs Credentials.Executables.
func (p Peer) SameExecutable() bool {
	return p.executable != sys.FileID{} && p.executable == executableOf(p)
}

//go:build unix

package process

import (
	"os"

	"golang.org/x/sys/unix"
)

// writable reports whether a short write would neither block nor find the reader gone.
func writable(f *os.File) bool {
	fds := []unix.PollFd{{Fd: int32(f.Fd()), Events: unix.POLLOUT}}
	_, err := unix.Poll(fds, 0)
	return err == nil && fds[0].Revents == unix.POLLOUT
}

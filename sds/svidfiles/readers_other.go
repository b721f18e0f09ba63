//go:build !linux

package svidfiles

const keepAccessTime = 0

// wasRead reports that reads cannot be seen, because access times are used only on Linux.
func (*handle) wasRead(...string) (read, visible bool) { return false, false }

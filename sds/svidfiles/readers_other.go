//go:build !linux

package svidfiles

const keepAccessTime = 0

// rootsRead reports that reads cannot be seen, because access times are used only on Linux.
func (*handle) rootsRead() (read, visible bool) { return false, false }

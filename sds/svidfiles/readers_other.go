//go:build !linux

package svidfiles

const keepAccessTime = 0

func (*handle) rootsRead() (read, visible bool) { return false, false }

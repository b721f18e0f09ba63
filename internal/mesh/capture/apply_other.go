//go:build !linux

package capture

import (
	"errors"
	"net"
	"net/netip"
)

var errNeedsLinux = errors.New("traffic capture needs Linux")

// Apply needs Linux.
func Apply([]netip.Addr, Exclusions) error { return errNeedsLinux }

func sendConn(_, _ *net.UnixConn) error { return errNeedsLinux }

func (Installer) install(*net.UnixConn) error { return errNeedsLinux }

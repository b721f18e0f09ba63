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

// Verify needs Linux.
func Verify() error { return errNeedsLinux }

// RemoteDialer returns a dialer that binds the proxy's source address. No rules translate it.
func RemoteDialer(pod netip.Addr) *net.Dialer {
	return &net.Dialer{LocalAddr: &net.TCPAddr{IP: ProxySource(pod).AsSlice()}}
}

func sharedIntoSandbox(string) bool { return false }

func sendConn(_, _ *net.UnixConn) error { return errNeedsLinux }

func (Installer) install(*net.UnixConn) error { return errNeedsLinux }

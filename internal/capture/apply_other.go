//go:build !linux

package capture

import (
	"errors"
	"net/netip"
)

// Apply needs Linux.
func Apply([]netip.Addr, Exclusions) error { return errors.New("traffic capture needs Linux") }

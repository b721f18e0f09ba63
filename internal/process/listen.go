package process

import (
	"errors"
	"fmt"
	"net"
	"syscall"

	"github.com/chancery-project/chancery/internal/network"
)

// Listen listens on the TCP address from a config field.
func Listen(field, address string) (net.Listener, error) {
	l, err := network.Listen("tcp", address)
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, fmt.Errorf("%s: %s is in use; stop the process that listens there, or choose another address",
			field, address)
	} else if err != nil {
		return nil, fmt.Errorf("%s: %w", field, err)
	}
	return l, nil
}

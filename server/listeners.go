package server

import (
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/process"
)

// listeners are the addresses of a server.
type listeners struct {
	addrFile string
	// optional are those of components. The admin API's TLS listener is among them.
	optional []Listener

	issuance, metrics, admin net.Listener // set by open
}

// open opens all addresses and the admin socket.
func (l *listeners) open(c *Settings) (err error) {
	l.issuance, err = process.Listen("listen", c.Listen)
	if err != nil {
		return c.configError(err)
	}
	l.metrics, err = process.Listen("metrics", c.Metrics)
	if err != nil {
		return c.configError(err)
	}
	l.admin, err = access.Listen(c.Storage.AdminSocket())
	if err != nil {
		return err
	}
	if err := errors.Join(collect.Map(l.optional, Listener.Listen)...); err != nil {
		return c.configError(err)
	}
	return nil
}

// writeAddrFile writes the addresses that the server listens on, if addrFile is set.
func (l *listeners) writeAddrFile() error {
	addrs := strings.Join(collect.Map(l.optional, Listener.AddrLine), "")
	addrs += fmt.Sprintf("listen=%s\nmetrics=%s\n", l.issuance.Addr(), l.metrics.Addr())
	return process.WriteAddrFile(l.addrFile, addrs)
}

// close closes the addresses that are open.
func (l *listeners) close() {
	for _, one := range []net.Listener{l.issuance, l.metrics, l.admin} {
		if one != nil {
			one.Close()
		}
	}
	for _, one := range l.optional {
		one.Close()
	}
}

package ecds

import (
	"strconv"
	"strings"

	"github.com/chancery-project/chancery/policy"
)

// scope is the traffic that a filter chain is for.
type scope struct {
	port    uint16 // 0: the listener's
	service string // of a waypoint; empty if unknown
	ztunnel bool   // see envoy.Options.BehindZtunnel
}

// suffix returns what follows the filter in a resource name.
func (s scope) suffix() (text string) {
	if s.port != 0 {
		text = "@" + strconv.Itoa(int(s.port))
	} else if s.ztunnel {
		text = "@ztunnel"
	}
	if s.service != "" {
		text += "/" + s.service
	}
	return text
}

// parse splits a resource name, FILTER[@PORT|@ztunnel][/SERVICE], and reports whether it names a policy filter.
// Examples are "chancery.http.deny@8080" and "chancery.tcp.allow@ztunnel/shop/db".
func parse(name string) (filter string, in scope, ok bool) {
	filter, in.service, _ = strings.Cut(name, "/")
	filter, port, _ := strings.Cut(filter, "@")
	n, _ := strconv.ParseUint(port, 10, 16)
	in.port = uint16(n)
	in.ztunnel = port == "ztunnel"
	// The comparison rejects invalid ports, and leaves each scope one spelling.
	if filter+in.suffix() != name || (in.service != "" && policy.CheckService(in.service) != nil) {
		return "", scope{}, false
	}
	_, ok = nothing()[filter]
	return filter, in, ok
}

package server

import (
	"cmp"
	"fmt"
	"net"
	"slices"

	"github.com/chancery-project/chancery/internal/config"
)

// address is a key with a TCP address to listen on.
type address struct{ key, host, port string }

// addresses returns every TCP address that the config names.
func addresses(s *Settings) (all []address) {
	add := func(key, value string) {
		if host, port, err := net.SplitHostPort(value); err == nil {
			all = append(all, address{key, host, cmp.Or(port, "0")})
		}
	}
	add("listen", s.Listen)
	add("metrics", s.Metrics)
	add("adminListen", s.admins.remote.Listen)
	for _, a := range s.Needs.IssuanceAddresses {
		add(a.Key, a.Value)
	}
	if s.BundleEndpoint != nil {
		add("bundleEndpoint.listen", s.BundleEndpoint.Listen)
	}
	if s.JWT != nil {
		add("jwt.discovery.listen", s.JWT.Discovery.Listen)
	}
	for _, a := range s.Needs.WebhookAddresses {
		add(a.Key, a.Value)
	}
	return all
}

// overlaps reports whether two addresses cannot both be listened on. Port 0 picks a free port, so it overlaps nothing.
func (a address) overlaps(b address) bool {
	isAny := func(host string) bool { return host == "" || net.ParseIP(host).IsUnspecified() }
	sameHost := a.host == b.host || isAny(a.host) || isAny(b.host)
	return sameHost && a.port == b.port && a.port != "0"
}

// checkAddresses checks that the addresses differ and can be listened on. A port that is in use is acceptable if it may
// be that of the server which a restart would replace.
func checkAddresses(s *Settings, c *config.Check, running *runningServer) {
	var own []address
	if running != nil {
		own = append(addresses(running.started), addresses(running.current)...)
	}
	all := addresses(s)
	for i, a := range all {
		if j := slices.IndexFunc(all[:i], a.overlaps); j >= 0 {
			c.Refuse(fmt.Errorf("%s and %s both use port %s; give each its own", all[j].key, a.key, a.port))
		}
		mayHavePort := func(b address) bool { return b.port == a.port || (b.port == "0" && b.key == a.key) }
		mayBeOwn := running == nil || slices.ContainsFunc(own, mayHavePort)
		if !slices.Contains(own, a) {
			c.Host(a.key, func() error { return config.CanListen(net.JoinHostPort(a.host, a.port), mayBeOwn) })
		}
	}
}

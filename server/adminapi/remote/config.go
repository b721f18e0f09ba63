package remote

import (
	"fmt"
	"net"
	"strings"

	"github.com/chancery-project/chancery/api/roles"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/trust"
)

// DefaultPort is the port of adminListen. The examples of bundleEndpoint use 8444.
const DefaultPort = "8445"

// maxEntries bounds admins and viewers together.
const maxEntries = 1000

// Config is the part of the server's config that concerns remote administration.
type Config struct {
	Admins, Viewers []string
	Scopes          map[trust.ID][]string // the names of each identity's scopes
	AdminListen     string
	Listen          string // the main listener, whose host is the default
	// Others is set if callers can also authenticate in another way, which needs the listener too.
	Others bool
}

// Settings is a validated Config.
type Settings struct {
	Listen string // empty if nothing listens
	roles  map[trust.ID]roles.Role
	scopes map[trust.ID][]string
}

// Parse validates the config.
func Parse(c Config) (*Settings, error) {
	s := &Settings{Listen: c.AdminListen, roles: map[trust.ID]roles.Role{}, scopes: c.Scopes}
	if n := len(c.Admins) + len(c.Viewers); n > maxEntries {
		return nil, fmt.Errorf("admins and viewers list %d identities; the limit is %d", n, maxEntries)
	}
	if err := s.add("admins", c.Admins, roles.Admin); err != nil {
		return nil, err
	}
	if err := s.add("viewers", c.Viewers, roles.Viewer); err != nil {
		return nil, err
	}
	for id := range c.Scopes {
		s.roles[id] = max(s.roles[id], roles.Scoped)
	}
	switch {
	case s.Listen != "":
		return s, config.CheckAddress("adminListen", s.Listen)
	case len(s.roles) == 0 && !c.Others:
		return s, nil
	}
	host, port, err := net.SplitHostPort(c.Listen)
	if err != nil {
		return nil, fmt.Errorf("listen: %w", err)
	}
	if port == DefaultPort {
		return nil, fmt.Errorf("listen uses port %s, the default of adminListen; set adminListen", port)
	}
	// Port 0 stays, so that both listeners get a free port.
	if port != "0" {
		port = DefaultPort
	}
	s.Listen = net.JoinHostPort(host, port)
	return s, nil
}

// add gives a role to the identities in one list of the config. field names that list in errors.
func (s *Settings) add(field string, entries []string, role roles.Role) error {
	for i, entry := range entries {
		id, err := trust.ParseID(strings.TrimSpace(entry))
		switch {
		case err != nil:
			return fmt.Errorf("%s[%d]: %w", field, i, err)
		case id.Reserved():
			return fmt.Errorf("%s[%d]: %s is reserved for Chancery itself; use a path such as /admin/NAME", field, i, id)
		case s.roles[id] != 0:
			return fmt.Errorf("%s[%d]: %s is already listed in %ss; list it once", field, i, id, s.roles[id])
		}
		s.roles[id] = role
	}
	return nil
}

package agent

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/machine/join"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/trust"
)

// Settings is a validated Config, with defaults set, paths made absolute and values parsed.
type Settings struct {
	Config
	// PodUID finds the pod of a caller in node mode. It is [Attestor.PodUID], unless it is replaced before the start.
	PodUID func(socket.Peer) (string, error)

	file    string
	id      trust.ID // zero outside sidecar mode
	domain  trust.Domain
	ttl     time.Duration         // 0 = the server's default
	naming  map[string][]trust.ID // by NAMESPACE/NAME
	brokers []trust.ID            // broker.ids

	uses    KeyUses  // of all extensions
	openers []Opener // one for each extension

	enrolled *join.Machine // set by LoadEnrollment
	doctor   Doctor        // nil unless SetDoctor was called
}

// Load reads the config file of an agent with these extensions.
func Load(file string, extensions []Extension) (*Settings, error) {
	data, err := config.Read(file)
	if err != nil {
		return nil, err
	}
	return parseConfig(data, file, extensions)
}

// FromConfig validates a Config that does not come from a file. Paths are relative to the working directory.
func FromConfig(c Config) (*Settings, error) { return (&Settings{Config: c}).complete() }

func parseConfig(data []byte, file string, extensions []Extension) (*Settings, error) {
	s := &Settings{Config: *NewConfig(extensions), file: file}
	if err := config.Decode(data, &s.Config); err != nil {
		return nil, s.configError(err)
	}
	return s.complete()
}

// complete sets the defaults and validates the result.
func (s *Settings) complete() (*Settings, error) {
	s.uses = usesOf(&s.Config)
	if err := checkMachine(&s.Config, s.uses); err != nil {
		return nil, s.configError(err)
	}
	paths := slices.Concat(setDefaults(&s.Config), s.uses.Private)
	for _, in := range s.uses.Inputs {
		paths = append(paths, in.Path)
	}
	if err := config.Absolute(s.file, paths...); err != nil {
		return nil, err
	}
	err := cmp.Or(checkPresent(&s.Config), checkPaths(&s.Config, s.uses), checkAddresses(&s.Config))
	if err == nil {
		err = s.parse()
	}
	if err != nil {
		return nil, s.configError(err)
	}
	if s.Machine != nil {
		sys.KeepOwner(s.Machine.StateDir, s.Cache.File, s.Cache.KeyFile, s.Consumers)
	}
	return s, nil
}

// usesOf combines the uses of all extensions.
func usesOf(c *Config) (all KeyUses) {
	for _, x := range c.Extensions {
		u := x.Uses(c)
		all.SidecarOnly = append(all.SidecarOnly, u.SidecarOnly...)
		all.Inputs = append(all.Inputs, u.Inputs...)
		all.Private = append(all.Private, u.Private...)
		all.BundleSuffixes = append(all.BundleSuffixes, u.BundleSuffixes...)
		all.NodeDirs = append(all.NodeDirs, u.NodeDirs...)
	}
	return all
}

// parse sets the parsed values.
func (s *Settings) parse() (err error) {
	s.ttl, err = config.Duration("svidTTL", s.SVIDTTL)
	if err != nil {
		return err
	}
	if err := s.parseMode(); err != nil {
		return err
	}
	s.naming, err = parseNaming(s.Naming)
	if err != nil {
		return err
	}
	s.openers = nil
	for _, x := range s.Extensions {
		open, err := x.Parse(s)
		if err != nil {
			return err
		}
		s.openers = append(s.openers, open)
	}
	s.brokers, err = parseBrokers(&s.Config)
	return cmp.Or(err, checkAliases(s.SocketAliases, s.Socket))
}

// parseMode sets the trust domain, and the identity or the attestor. A machine has its enrollment instead.
func (s *Settings) parseMode() (err error) {
	switch {
	case s.Node != nil:
		s.domain, err = parseNode(&s.Config, s.uses)
		if err == nil {
			s.PodUID = NewAttestor(s.Node.CgroupRoot).PodUID
		}
	case s.Machine == nil:
		s.id, err = parseIdentity(s.Identity, s.TrustDomain)
		s.domain = s.id.Domain()
	}
	return err
}

// ID returns the SPIFFE ID of an agent in sidecar mode. It is zero in the other modes.
func (s *Settings) ID() trust.ID { return s.id }

// Domain returns the configured trust domain.
func (s *Settings) Domain() trust.Domain { return s.domain }

// SetDoctor makes an agent export its findings as metrics. The checks are in a package that imports this one.
func (s *Settings) SetDoctor(d Doctor) { s.doctor = d }

// configError prefixes an error with the name of the config file, if there is one.
func (s *Settings) configError(err error) error {
	if s.file == "" {
		return err
	}
	return fmt.Errorf("config %s: %w", s.file, err)
}

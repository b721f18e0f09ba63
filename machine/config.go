package machine

import (
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/machine/join"
	"github.com/chancery-project/chancery/machine/proof"
)

// Config is the group `machines` of the server's config.
type Config struct {
	// Servers are the addresses (HOST:PORT) that join tokens carry. Default: `listen` or, if that is every interface,
	// its port at the first of `serverNames` or at the host's name.
	Servers []string `json:"servers,omitempty"`
	// Methods lists the ways to enroll without a join token. Each sets exactly one of `oidc`, `x509`, `aws` and `tpm`.
	// Removing one does not evict its machines.
	Methods []MethodConfig `json:"methods,omitempty"`
	// PurgeAfter removes machines that have not connected for this long, such as 30d. At least 1m. Default: never.
	PurgeAfter string `json:"purgeAfter,omitempty"`
}

// MethodConfig is a named way to enroll.
type MethodConfig struct {
	// Name is what `chancery join --method` selects. Required.
	Name string `json:"name"`
	// Group is the group of the method's machines, for registrations. Default: none.
	Group string `json:"group,omitempty"`
	// Lifetime is how long a machine stays enrolled, such as 2h for CI runners. Default: until it is evicted.
	Lifetime string `json:"lifetime,omitempty"`
	// OIDC accepts the ID tokens of an OpenID Connect issuer. Each token enrolls one machine.
	OIDC *proof.OIDCConfig `json:"oidc,omitempty"`
	// X509 accepts certificates from another CA. Write access to its files allows enrolling.
	X509 *proof.X509Config `json:"x509,omitempty"`
	// AWS accepts EC2 instance identity documents. The first enrollment of an instance wins.
	AWS *proof.AWSConfig `json:"aws,omitempty"`
	// TPM accepts the endorsement keys of TPMs. Write access to its files allows enrolling.
	TPM *proof.TPMConfig `json:"tpm,omitempty"`
}

// kinds lists the ways to enroll, one for each of the optional groups of a MethodConfig.
var kinds = []kind{oidcKind, x509Kind, awsKind, tpmKind}

// Paths returns the fields that name files.
func (c *Config) Paths() (paths []*string) {
	for _, m := range c.Methods {
		for _, k := range kinds {
			if group, set := k.configOf(&m); set {
				paths = append(paths, group.paths()...)
			}
		}
	}
	return paths
}

// Check validates the config without reading the files that it names.
func (c *Config) Check() error {
	if len(c.Servers) > 0 {
		if err := join.CheckServers(c.Servers); err != nil {
			return fmt.Errorf("machines.servers: %w", err)
		}
	}
	if _, err := c.purgeAfter(); err != nil {
		return err
	}
	_, err := c.methods(nil)
	return err
}

func (c *Config) purgeAfter() (time.Duration, error) {
	after, err := config.Duration("machines.purgeAfter", c.PurgeAfter)
	if after > 0 && after < minPurgeAfter {
		return 0, fmt.Errorf("machines.purgeAfter: %s is less than a minute; use a value like 30d", c.PurgeAfter)
	}
	return after, err
}

// methods returns the methods by name. logger may be nil.
func (c *Config) methods(logger *slog.Logger) (Methods, error) {
	all := Methods{}
	for i, config := range c.Methods {
		m, err := config.parse(logger)
		if err == nil && (all[m.name] != nil || m.name == methodJoinToken) {
			err = fmt.Errorf("the name %s is already in use", m.name)
		}
		if err != nil {
			return nil, fmt.Errorf("machines.methods[%d]: %w", i, err)
		}
		all[m.name] = m
	}
	return all, nil
}

// parse validates a method's config, and builds its verifier.
func (c MethodConfig) parse(logger *slog.Logger) (m *method, err error) {
	m = &method{name: c.Name, group: c.Group}
	if err := checkName("name", c.Name); err != nil {
		return nil, err
	}
	if err := checkName("group", c.Group); err != nil && c.Group != "" {
		return nil, err
	}
	m.lifetime, err = config.Duration("lifetime", c.Lifetime)
	if err != nil {
		return nil, err
	}
	k, err := c.kind()
	if err != nil {
		return nil, err
	}
	m.kind = k.key
	group, _ := k.configOf(&c)
	m.verifier, err = group.open(logger)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", m.kind, err)
	}
	m.rules = m.verifier.rules()
	return m, nil
}

// kind returns the one kind that a method sets.
func (c MethodConfig) kind() (kind, error) {
	var keys []string
	var chosen []kind
	for _, k := range kinds {
		keys = append(keys, k.key)
		if _, set := k.configOf(&c); set {
			chosen = append(chosen, k)
		}
	}
	if len(chosen) != 1 {
		last := len(keys) - 1
		return kind{}, fmt.Errorf("set exactly one of %s and %s", strings.Join(keys[:last], ", "), keys[last])
	}
	return chosen[0], nil
}

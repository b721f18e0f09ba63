package machine

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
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

// Paths returns the fields that name files. c may be nil.
func (c *Config) Paths() (paths []*string) {
	if c == nil {
		return nil
	}
	for _, m := range c.Methods {
		paths = slices.Concat(paths, m.OIDC.Paths(), m.X509.Paths(), m.AWS.Paths(), m.TPM.Paths())
	}
	return paths
}

// Check validates the config without reading the files that it names. c may be nil.
func (c *Config) Check() error {
	if c == nil {
		return nil
	}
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
func (c *Config) methods(logger *slog.Logger) (map[string]*method, error) {
	all := map[string]*method{}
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
	kinds := []bool{c.OIDC != nil, c.X509 != nil, c.AWS != nil, c.TPM != nil}
	switch {
	case collect.Count(kinds, func(set bool) bool { return set }) != 1:
		return nil, errors.New("set exactly one of oidc, x509, aws and tpm")
	case c.OIDC != nil:
		m.kind = "oidc"
		m.sharesSubjects = c.OIDC.Name != ""
		m.oidc, err = proof.NewOIDC(*c.OIDC, logger)
	case c.X509 != nil:
		m.kind = "x509"
		m.sharesSubjects = c.X509.Name != ""
		m.x509, err = proof.NewX509(*c.X509)
	case c.AWS != nil:
		m.kind = "aws"
		m.aws, err = proof.NewAWS(*c.AWS)
	default:
		m.kind = "tpm"
		m.tpm, err = proof.NewTPM(*c.TPM)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", m.kind, err)
	}
	return m, nil
}

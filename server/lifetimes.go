package server

import (
	"cmp"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/internal/text"
)

// LifetimesConfig sets the lifetimes of CA certificates.
type LifetimesConfig struct {
	// Root is the lifetime of a new root: at least twice `issuer`, at most 219000h (25 years). Default 87600h (10
	// years).
	Root string `json:"root,omitempty"`
	// Issuer is the lifetime of each new issuer, which is renewed halfway: at least 10m and twice `profile.defaultTTL`,
	// at most 87600h. Default 168h. A stolen issuer is usable until it expires.
	Issuer string `json:"issuer,omitempty"`
}

// Lifetimes is a validated LifetimesConfig, with defaults.
type Lifetimes struct{ Root, Issuer time.Duration }

// minIssuerLifetime leaves time for a renewal, which is considered once a minute.
const minIssuerLifetime = 10 * time.Minute

// ParseLifetimes validates the group `lifetimes`. leaf is the default lifetime of workload certificates.
func ParseLifetimes(c LifetimesConfig, leaf time.Duration) (*Lifetimes, error) {
	root, err := config.Duration("lifetimes.root", c.Root)
	if err != nil {
		return nil, err
	}
	issuer, err := config.Duration("lifetimes.issuer", c.Issuer)
	if err != nil {
		return nil, err
	}
	l := &Lifetimes{cmp.Or(root, ca.DefaultRootTTL), cmp.Or(issuer, ca.DefaultIssuerTTL)}
	switch least := max(minIssuerLifetime, 2*leaf); {
	case c.Issuer != "" && l.Issuer < least: // for compatibility, the default is allowed to shorten leaves
		return nil, fmt.Errorf(
			"lifetimes.issuer: %s is below %s; it must be at least twice profile.defaultTTL, because an issuer is "+
				"renewed at half its lifetime, and at least %s",
			text.FlagValue(l.Issuer), text.FlagValue(least), text.FlagValue(minIssuerLifetime))
	case l.Issuer > ca.IssuerTTLLimit:
		return nil, fmt.Errorf("lifetimes.issuer: %s is above %s",
			text.FlagValue(l.Issuer), text.FlagValue(ca.IssuerTTLLimit))
	case l.Root < 2*l.Issuer:
		return nil, fmt.Errorf("lifetimes.root: %s is below %s; it must be at least twice lifetimes.issuer",
			text.FlagValue(l.Root), text.FlagValue(2*l.Issuer))
	case l.Root > ca.RootTTLLimit:
		return nil, fmt.Errorf("lifetimes.root: %s is above %s",
			text.FlagValue(l.Root), text.FlagValue(ca.RootTTLLimit))
	}
	return l, nil
}

package dnsnames

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/trust/hostname"
)

// Config is the group dnsNames of the server's config.
type Config struct {
	// Allow lists patterns, one of which each DNS name and common name must match. A pattern is a name whose first
	// label may be `*` for any one label, or `**` for one or more. `[]` allows none. Default: all that are not
	// reserved.
	Allow []string `json:"allow,omitzero"`
	// Deny lists patterns of more names to reserve, such as those of a load balancer in front of the servers.
	Deny []string `json:"deny,omitempty"`
	// Services gives pods with the label `chancery.dev/dns-names: "true"` the names of the Services that select them.
	Services bool `json:"services,omitempty"`
	// ClusterDomain is the DNS domain of Services. Default cluster.local.
	ClusterDomain string `json:"clusterDomain,omitempty"`
}

// Settings is a validated Config.
type Settings struct {
	configured    bool // the server's config has the group
	allow, deny   []pattern
	services      bool
	clusterDomain string
}

// Parse validates the group, which may be nil.
func Parse(c *Config) (s Settings, err error) {
	s.configured = c != nil
	if c == nil {
		c = new(Config)
	}
	s.allow, err = parsePatterns("dnsNames.allow", c.Allow)
	if err != nil {
		return s, err
	}
	if c.Allow == nil {
		s.allow = []pattern{"**"}
	}
	s.deny, err = parsePatterns("dnsNames.deny", c.Deny)
	if err != nil {
		return s, err
	}
	s.services = c.Services
	s.clusterDomain, err = ParseClusterDomain("dnsNames.clusterDomain", cmp.Or(c.ClusterDomain, "cluster.local"))
	return s, err
}

// ParseClusterDomain validates the value of a config key as the end of a Service's name.
func ParseClusterDomain(key, domain string) (string, error) {
	name, err := hostname.Parse("svc." + domain)
	if err != nil {
		return "", fmt.Errorf("%s: %w", key, err)
	}
	return strings.TrimPrefix(name, "svc."), nil
}

// pattern is a lower-case name whose first label may be "*" or "**".
type pattern string

func parsePatterns(key string, texts []string) (all []pattern, _ error) {
	for i, text := range texts {
		p := normalize(text)
		// Validate a pattern by a name that it matches. That must be a DNS name or a common name.
		sample := p
		if first, _, _ := strings.Cut(p, "."); first == "*" || first == "**" {
			sample = "a" + p[len(first):]
		}
		_, err := hostname.Parse(sample)
		if strings.Contains(sample, "*") || (err != nil && hostname.CheckCommonName(sample) != nil) {
			return nil, fmt.Errorf("%s[%d]: %.80q is not a valid pattern; write it like db.example.org, "+
				"*.example.org or **.example.org", key, i, text)
		}
		all = append(all, pattern(p))
	}
	return all, nil
}

// normalize returns a name as clients compare it.
func normalize(name string) string {
	return strings.TrimRight(strings.ToLower(strings.TrimSpace(name)), ".")
}

// matches reports whether the pattern includes a name. If the name is itself a wildcard, the pattern must include all
// that it covers: *.example.org matches the name *.example.org, but db.example.org does not.
func (p pattern) matches(name string) bool {
	first, parent, _ := strings.Cut(string(p), ".")
	switch _, nameParent, _ := strings.Cut(name, "."); first {
	case "**":
		return parent == "" || strings.HasSuffix(name, "."+parent)
	case "*":
		return nameParent == parent
	}
	return name == string(p)
}

// overlaps is like matches, but for a wildcard name it is enough that the pattern includes one name that it covers:
// db.example.org overlaps the name *.example.org.
func (p pattern) overlaps(name string) bool {
	_, parent, _ := strings.Cut(string(p), ".")
	return p.matches(name) || (name == "*."+parent && !strings.HasPrefix(string(p), "*"))
}

func (s *Settings) allows(name string) bool {
	return slices.ContainsFunc(s.allow, func(p pattern) bool { return p.matches(name) })
}

func (s *Settings) denies(name string) bool {
	return slices.ContainsFunc(s.deny, func(p pattern) bool { return p.overlaps(name) })
}

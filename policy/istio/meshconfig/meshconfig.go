package meshconfig

import (
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust"
)

// DefaultTrustDomain and DefaultRootNamespace are Istio's.
const (
	DefaultTrustDomain   = "cluster.local"
	DefaultRootNamespace = "istio-system"
)

// Config holds the mesh config settings that affect policies.
type Config struct {
	RootNamespace string // default istio-system
	TrustDomain   string // default cluster.local
	Aliases       []string
	Paths         policy.PathNormalization
	Providers     map[string]policy.Provider // also those that are Invalid
	Warnings      []policy.Problem
	TLS           policy.MeshTLS
	// Unenforced has the settings that restrict traffic in Istio, and do not apply as written.
	Unenforced []policy.Problem
}

// Mesh returns the mesh settings, for when no other source defines the trust domains.
func (c *Config) Mesh() policy.Mesh {
	return policy.Mesh{
		RootNamespace: c.RootNamespace, TrustDomains: append([]string{c.TrustDomain}, c.Aliases...),
		Paths: c.Paths, Providers: maps.Clone(c.Providers), TLS: c.TLS,
		RegistryOnly: slices.ContainsFunc(c.Unenforced, func(p policy.Problem) bool { return p.Field == "outboundTrafficPolicy" }),
	}
}

// known are the fields that are read.
type known struct {
	RootNamespace      string   `json:"rootNamespace"`
	TrustDomain        string   `json:"trustDomain"`
	TrustDomainAliases []string `json:"trustDomainAliases"`
	PathNormalization  struct {
		Normalization string `json:"normalization"`
	} `json:"pathNormalization"`
	ExtensionProviders []jsontext.Value `json:"extensionProviders"`
}

// Read reads a mesh configuration: the file as istiod has it, or the ConfigMap that holds it under "mesh".
func Read(data []byte) (*Config, error) {
	docs, err := yamldoc.Read(data)
	switch {
	case err != nil:
		return nil, err
	case len(docs) > 1:
		return nil, fmt.Errorf("the file has %d documents; a mesh config must be a single document", len(docs))
	}
	if len(docs) == 1 && docs[0].Kind == "ConfigMap" {
		if docs, err = inConfigMap(docs[0]); err != nil {
			return nil, err
		}
	}
	var k known
	fields := map[string]jsontext.Value{}
	if len(docs) == 1 { // an empty file has the defaults
		if err := cmp.Or(docs[0].DecodePart(&fields), yamldoc.Document{JSON: docs[0].JSON}.DecodePart(&k)); err != nil {
			return nil, err
		}
	}
	return config(k, fields)
}

// inConfigMap returns the document of the mesh config that a ConfigMap holds, or none if that is empty.
func inConfigMap(d yamldoc.Document) ([]yamldoc.Document, error) {
	var m struct {
		Data map[string]string `json:"data"`
	}
	if err := d.DecodePart(&m); err != nil {
		return nil, err
	}
	text, ok := m.Data["mesh"]
	if !ok {
		return nil, fmt.Errorf("ConfigMap %s has no data.mesh, the key that holds istiod's mesh config", d.Name)
	}
	docs, err := yamldoc.Read([]byte(text))
	if err != nil || len(docs) > 1 {
		return nil, errors.Join(fmt.Errorf("data.mesh has %d documents; it should have one", len(docs)), err)
	}
	return docs, nil
}

// config builds a Config from the fields that are read, and reviews all top-level fields for settings that do not
// apply.
func config(k known, fields map[string]jsontext.Value) (*Config, error) {
	c := &Config{RootNamespace: cmp.Or(k.RootNamespace, DefaultRootNamespace), Aliases: k.TrustDomainAliases,
		TrustDomain: cmp.Or(k.TrustDomain, DefaultTrustDomain), Providers: map[string]policy.Provider{}}
	if err := domains(c); err != nil {
		return nil, err
	}
	switch n := k.PathNormalization.Normalization; n {
	case "", "DEFAULT", string(policy.PathBase):
		c.Paths = policy.PathBase
	case string(policy.PathNone), string(policy.PathMerge), string(policy.PathDecodeMerge):
		c.Paths = policy.PathNormalization(n)
	default:
		return nil, fmt.Errorf("pathNormalization.normalization: %q is not supported; it should be DEFAULT, NONE, "+
			"BASE, MERGE_SLASHES or DECODE_AND_MERGE_SLASHES", n)
	}
	if len(k.ExtensionProviders) > maxProviders {
		return nil, fmt.Errorf("extensionProviders: there are %d; at most %d are allowed", len(k.ExtensionProviders), maxProviders)
	}
	for i, raw := range k.ExtensionProviders {
		if err := c.provider(fmt.Sprintf("extensionProviders[%d]", i), raw); err != nil {
			return nil, err
		}
	}
	var others []string
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		if !c.review(name, fields[name]) {
			others = append(others, name)
		}
	}
	if len(others) > 0 {
		c.Warnings = append(c.Warnings, policy.Problem{
			Message: "ignoring fields that do not affect policies: " + strings.Join(others, ", ")})
	}
	return c, nil
}

// domains validates the trust domain and its aliases.
func domains(c *Config) error {
	own, err := trust.ParseDomain(c.TrustDomain)
	if err != nil {
		return fmt.Errorf("trustDomain: %w", err)
	}
	var all []trust.Domain
	for i, a := range c.Aliases {
		d, err := trust.ParseDomain(a)
		if err != nil {
			return fmt.Errorf("trustDomainAliases[%d]: %w", i, err)
		}
		all = append(all, d)
	}
	if _, err := trust.NewAliases(own, all...); err != nil {
		return fmt.Errorf("trustDomainAliases: %w", err)
	}
	return nil
}

// provider adds one extension provider, if it is an authorizer.
func (c *Config) provider(at string, raw jsontext.Value) error {
	kinds := map[string]jsontext.Value{}
	if err := json.Unmarshal(raw, &kinds); err != nil || kinds == nil {
		return fmt.Errorf("%s: it should be an object with a name and one kind of provider", at)
	}
	var name string
	if err := json.Unmarshal(kinds["name"], &name); err != nil || name == "" {
		return fmt.Errorf("%s.name: is missing", at)
	}
	p, kind, err := read(kinds)
	if kind == "" {
		return nil // not an authorizer, but a provider of traces, logs or metrics
	}
	if err == nil {
		err = checkName(name)
	}
	if _, twice := c.Providers[name]; twice && err == nil {
		err = errors.New("duplicate name")
	}
	if err != nil {
		p.Invalid = err.Error()
		c.Warnings = append(c.Warnings, policy.Problem{Field: at, Message: fmt.Sprintf(
			"provider %q is unusable, so requests that match its policies are denied: %s", name, p.Invalid)})
	}
	if strings.Contains(string(raw), `"clearRouteCache":true`) {
		c.Warnings = append(c.Warnings, policy.Problem{Field: at, Message: fmt.Sprintf(
			"clearRouteCache of provider %q is ignored: routes are not recomputed after it responds", name)})
	}
	c.Providers[name] = p
	return nil
}

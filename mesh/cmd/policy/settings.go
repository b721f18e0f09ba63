package policy

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/mesh/control"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/istio"
	"github.com/chancery-project/chancery/policy/istio/meshconfig"
	"github.com/chancery-project/chancery/policy/linkerd"
	"github.com/chancery-project/chancery/policy/parse"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/trust"
)

// meshSettings decide how policies and workloads are read, and how requests are matched.
type meshSettings struct {
	Mesh policy.Mesh
	// DefaultNamespace is that of objects that name none; empty means "default".
	DefaultNamespace string
	// Linkerd is nil for the default settings.
	Linkerd *linkerd.Settings
}

// Parser returns the parser for these settings.
func (s *meshSettings) Parser() parse.Parser {
	return parse.Parser{DefaultNamespace: s.DefaultNamespace, RootNamespace: s.Mesh.RootNamespace, Linkerd: s.Linkerd}
}

// namespace returns that of the objects that name none.
func (s *meshSettings) namespace() string {
	return cmp.Or(s.DefaultNamespace, "default")
}

// ownDomain returns the local trust domain.
func (s *meshSettings) ownDomain() (trust.Domain, error) {
	if len(s.Mesh.TrustDomains) == 0 {
		return trust.Domain{}, fmt.Errorf("the trust domain is unknown; set --trust-domain")
	}
	return trust.ParseDomain(s.Mesh.TrustDomains[0])
}

// setNamespace sets the default namespace, unless name is empty.
func (s *meshSettings) setNamespace(name string) error {
	if name != "" && len(validation.IsDNS1123Label(name)) > 0 {
		return fmt.Errorf("default namespace %q is not a valid namespace name", name)
	}
	s.DefaultNamespace = cmp.Or(name, s.DefaultNamespace)
	return nil
}

// setLinkerd takes Linkerd's settings from the JSON of a linkerd.Config.
func (s *meshSettings) setLinkerd(text []byte) error {
	var c linkerd.Config
	if err := (yamldoc.Document{JSON: text}).Decode(&c); err != nil {
		return err
	}
	parsed, err := c.Settings()
	s.Linkerd = &parsed
	return err
}

func readYAML(file string) ([]byte, error) {
	data, err := infile.Read(file, yamldoc.MaxFile)
	if err != nil {
		return nil, err
	}
	return yamldoc.One(data)
}

// linkerdConfig reads the file of --linkerd-config.
func (s *meshSettings) linkerdConfig(file string) error {
	text, err := readYAML(file)
	if err == nil {
		err = s.setLinkerd(text)
	}
	if err != nil {
		return fmt.Errorf("--linkerd-config %s: %w", file, err)
	}
	return nil
}

// serverConfig is a server's config as JSON, or the part of it that decides how objects are read.
type serverConfig struct {
	name string // a file or an admin address
	text []byte
}

// serverConfig reads the file of -c, or else asks the server of --admin. It returns nil if there is neither.
func (s *shared) serverConfig(ctx context.Context) (*serverConfig, error) {
	file := s.server.Config
	address := s.server.Socket
	switch {
	case s.config != nil: // read already
	case file != "":
		text, err := readYAML(file)
		if err != nil {
			return nil, fmt.Errorf("config %s: %w", file, err)
		}
		s.config = &serverConfig{file, text}
	case address != "":
		err := server.Target{Address: address}.Operator(ctx,
			func(ctx context.Context, c adminv1.OperatorClient) error {
				d, err := client.DescribeServer(ctx, c)
				if err == nil {
					s.config = &serverConfig{"of " + address, d.GetPolicySettings()}
				}
				return err
			})
		return s.config, err
	}
	return s.config, nil
}

// serverConfig takes the settings that decide how objects are read from a server's config. It returns the config's
// group mesh, or nil if it has none.
func (s *meshSettings) serverConfig(config *serverConfig) (*control.Config, error) {
	var c struct {
		Policy struct {
			DefaultNamespace string `json:"defaultNamespace"`
			RootNamespace    string `json:"rootNamespace"`
		} `json:"policy"`
		Linkerd *linkerd.Config `json:"linkerd"`
		Mesh    *control.Config `json:"mesh"`
	}
	if err := (yamldoc.Document{JSON: config.text}).DecodePart(&c); err != nil {
		return nil, fmt.Errorf("config %s: %w", config.name, err)
	}
	parsed, err := c.Linkerd.Settings()
	if err != nil {
		return nil, fmt.Errorf("config %s: linkerd.%w", config.name, err)
	}
	s.Linkerd = &parsed
	s.Mesh.RootNamespace = cmp.Or(s.Mesh.RootNamespace, c.Policy.RootNamespace)
	return c.Mesh, s.setNamespace(c.Policy.DefaultNamespace)
}

// meshConfig replaces the mesh settings with those of Istio's mesh config. It keeps what only a server knows: the trust
// domains, their lineage, the federated ones, and the compatibility mode.
func (s *meshSettings) meshConfig(file string, said *remarks) error {
	data, err := infile.Read(file, yamldoc.MaxFile)
	if err != nil {
		return fmt.Errorf("reading the mesh config: %w", err)
	}
	if docs, err := yamldoc.Read(data); err == nil && len(docs) == 1 && docs[0].Kind != "" && docs[0].Kind != "ConfigMap" {
		return fmt.Errorf(
			"mesh config %s: found an object of kind %s; expected the mesh config itself, with fields such as "+
				"extensionProviders, or the ConfigMap that holds it", file, docs[0].Kind)
	}
	c, err := meshconfig.Read(data)
	if err != nil {
		return fmt.Errorf("mesh config %s: %w", file, err)
	}
	m := c.Mesh()
	if len(s.Mesh.TrustDomains) > 0 {
		m.TrustDomains = slices.Clone(s.Mesh.TrustDomains)
		m.Lineage = s.Mesh.Lineage
	}
	m.Federated = s.Mesh.Federated
	m.Compat = s.Mesh.Compat
	if s.Mesh.RootNamespace != "" && !bytes.Contains(data, []byte("rootNamespace")) {
		m.RootNamespace = s.Mesh.RootNamespace // the server's, rather than Istio's default
	}
	s.Mesh = m
	for _, warning := range c.Warnings {
		said.notes = append(said.notes, fmt.Sprintf("mesh config %s: %s", file, warning))
	}
	if said.checking && (c.TLS.Only13() || len(c.TLS.CipherSuites) > 0) {
		said.notes = append(said.notes, "mesh config "+file+": proxies refuse the peers that cannot meet meshMTLS")
	}
	for _, p := range c.Unenforced {
		said.skipped(file, p.String())
	}
	return nil
}

// completeMesh applies overrides and defaults to the mesh settings.
func (s *meshSettings) completeMesh(domain string, aliases []string, root, compat string) error {
	switch {
	case domain != "" && len(s.Mesh.TrustDomains) > 0:
		if domain != s.Mesh.TrustDomains[0] {
			s.Mesh.Lineage = nil // it is that of the server's trust domain
		}
		s.Mesh.TrustDomains[0] = domain
	case domain != "":
		s.Mesh.TrustDomains = []string{domain}
	case len(s.Mesh.TrustDomains) == 0:
		s.Mesh.TrustDomains = []string{defaultDomain}
	}
	s.Mesh.TrustDomains = append(s.Mesh.TrustDomains, aliases...)
	for _, d := range s.Mesh.TrustDomains {
		if _, err := trust.ParseDomain(d); err != nil {
			return err
		}
	}
	if root != "" {
		if len(validation.IsDNS1123Label(root)) > 0 {
			return fmt.Errorf("root namespace %q is not a valid namespace name, such as %s",
				root, istio.DefaultRootNamespace)
		}
		s.Mesh.RootNamespace = root
	}
	s.Mesh.RootNamespace = cmp.Or(s.Mesh.RootNamespace, istio.DefaultRootNamespace)
	if compat != "" && compat != policy.CompatIstio {
		return fmt.Errorf("invalid --compat %q; the only value is istio", compat)
	}
	s.Mesh.Compat = cmp.Or(compat, s.Mesh.Compat)
	s.Mesh.Paths = cmp.Or(s.Mesh.Paths, policy.PathBase)
	return nil
}

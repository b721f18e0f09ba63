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
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/trust"
)

// setNamespace sets the default namespace, unless name is empty.
func (w *World) setNamespace(name string) error {
	if name != "" && len(validation.IsDNS1123Label(name)) > 0 {
		return fmt.Errorf("default namespace %q is not a valid namespace name", name)
	}
	w.DefaultNamespace = cmp.Or(name, w.DefaultNamespace)
	return nil
}

// setLinkerd takes Linkerd's settings from the JSON of a linkerd.Config.
func (w *World) setLinkerd(text []byte) error {
	var c linkerd.Config
	if err := (yamldoc.Document{JSON: text}).Decode(&c); err != nil {
		return err
	}
	s, err := c.Settings()
	w.Linkerd = &s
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
func (w *World) linkerdConfig(file string) error {
	text, err := readYAML(file)
	if err == nil {
		err = w.setLinkerd(text)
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

// serverConfig takes the settings that decide how objects are read from a server's config.
func (w *World) serverConfig(config *serverConfig) error {
	var c struct {
		Policy struct {
			DefaultNamespace string `json:"defaultNamespace"`
			RootNamespace    string `json:"rootNamespace"`
		} `json:"policy"`
		Linkerd *linkerd.Config `json:"linkerd"`
		Mesh    *control.Config `json:"mesh"`
	}
	if err := (yamldoc.Document{JSON: config.text}).DecodePart(&c); err != nil {
		return fmt.Errorf("config %s: %w", config.name, err)
	}
	if c.Mesh != nil {
		w.registry.config = c.Mesh
	}
	s, err := c.Linkerd.Settings()
	if err != nil {
		return fmt.Errorf("config %s: linkerd.%w", config.name, err)
	}
	w.Linkerd = &s
	w.Mesh.RootNamespace = cmp.Or(w.Mesh.RootNamespace, c.Policy.RootNamespace)
	return w.setNamespace(c.Policy.DefaultNamespace)
}

// meshConfig replaces the mesh settings with those of Istio's mesh config. It keeps what only a server knows: the trust
// domains, their lineage, the federated ones, and the compatibility mode.
func (w *World) meshConfig(file string) error {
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
	if len(w.Mesh.TrustDomains) > 0 {
		m.TrustDomains = slices.Clone(w.Mesh.TrustDomains)
		m.Lineage = w.Mesh.Lineage
	}
	m.Federated = w.Mesh.Federated
	m.Compat = w.Mesh.Compat
	if w.Mesh.RootNamespace != "" && !bytes.Contains(data, []byte("rootNamespace")) {
		m.RootNamespace = w.Mesh.RootNamespace // the server's, rather than Istio's default
	}
	w.Mesh = m
	for _, s := range c.Warnings {
		w.Notes = append(w.Notes, fmt.Sprintf("mesh config %s: %s", file, s))
	}
	if w.registry.wanted && (c.TLS.Only13() || len(c.TLS.CipherSuites) > 0) {
		w.Notes = append(w.Notes, "mesh config "+file+": proxies refuse the peers that cannot meet meshMTLS")
	}
	for _, p := range c.Unenforced {
		w.skipped(file, p.String())
	}
	return nil
}

// completeMesh applies overrides and defaults to the mesh settings.
func (w *World) completeMesh(domain string, aliases []string, root, compat string) error {
	switch {
	case domain != "" && len(w.Mesh.TrustDomains) > 0:
		if domain != w.Mesh.TrustDomains[0] {
			w.Mesh.Lineage = nil // it is that of the server's trust domain
		}
		w.Mesh.TrustDomains[0] = domain
	case domain != "":
		w.Mesh.TrustDomains = []string{domain}
	case len(w.Mesh.TrustDomains) == 0:
		w.Mesh.TrustDomains = []string{defaultDomain}
	}
	w.Mesh.TrustDomains = append(w.Mesh.TrustDomains, aliases...)
	for _, d := range w.Mesh.TrustDomains {
		if _, err := trust.ParseDomain(d); err != nil {
			return err
		}
	}
	if root != "" {
		if len(validation.IsDNS1123Label(root)) > 0 {
			return fmt.Errorf("root namespace %q is not a valid namespace name, such as %s",
				root, istio.DefaultRootNamespace)
		}
		w.Mesh.RootNamespace = root
	}
	w.Mesh.RootNamespace = cmp.Or(w.Mesh.RootNamespace, istio.DefaultRootNamespace)
	if compat != "" && compat != policy.CompatIstio {
		return fmt.Errorf("invalid --compat %q; the only value is istio", compat)
	}
	w.Mesh.Compat = cmp.Or(compat, w.Mesh.Compat)
	w.Mesh.Paths = cmp.Or(w.Mesh.Paths, policy.PathBase)
	return nil
}

package policy

import (
	"cmp"
	"context"
	"fmt"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/mesh/control"
	"github.com/chancery-project/chancery/policy/linkerd"
	"github.com/chancery-project/chancery/server"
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
	case s.config != nil:
	case file != "":
		text, err := readYAML(file)
		if err != nil {
			return nil, fmt.Errorf("config %s: %w", file, err)
		}
		s.config = &serverConfig{file, text}
	case address != "":
		err := server.Target{Address: address}.Operator(ctx,
			func(ctx context.Context, c adminv1.OperatorClient) error {
				d, err := c.DescribeServer(ctx, new(adminv1.DescribeServerRequest))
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

package policy

import (
	"cmp"
	"fmt"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/internal/linkerd"
	"github.com/chancery-project/chancery/internal/yamldoc"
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
	data, err := readFile(file, yamldoc.MaxFile)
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

// serverConfig takes the settings that decide how objects are read from a server's config file.
func (w *World) serverConfig(file string) error {
	var c struct {
		Policy struct {
			DefaultNamespace string `json:"defaultNamespace"`
			RootNamespace    string `json:"rootNamespace"`
		} `json:"policy"`
		Linkerd *linkerd.Config `json:"linkerd"`
	}
	text, err := readYAML(file)
	if err == nil {
		err = (yamldoc.Document{JSON: text}).DecodePart(&c)
	}
	if err != nil {
		return fmt.Errorf("config %s: %w", file, err)
	}
	s, err := c.Linkerd.Settings()
	if err != nil {
		return fmt.Errorf("config %s: linkerd.%w", file, err)
	}
	w.Linkerd, w.Mesh.RootNamespace = &s, cmp.Or(w.Mesh.RootNamespace, c.Policy.RootNamespace)
	return w.setNamespace(c.Policy.DefaultNamespace)
}

package control

import (
	"cmp"
	"fmt"

	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/mesh/policyserver"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/unenforced"
)

// FileSources returns the mesh's part of the files that a server reads. s may be nil.
func (s *Settings) FileSources() policyserver.FileSources {
	if s == nil {
		return policyserver.FileSources{}
	}
	return policyserver.FileSources{
		Mesh: s.config.Files, KumaOff: !s.config.Kuma.On(), Proxies: true, Passthrough: s.passthrough,
		Sidecars: s.config.EnforcesRegistryOnly(),
	}
}

// SetFileNamespace sets the namespace of the files' objects that name none.
func (s *Settings) SetFileNamespace(namespace string) { s.namespace = namespace }

func (s *Settings) fileNamespace() string { return cmp.Or(s.namespace, "default") }

// readFile returns the registry's objects in a file, and records those that are not enforced. A restriction whose kind
// is misspelled is decoded as the kind that was meant.
func (c *Controller) readFile(path string, data []byte) ([]*registry.Object, error) {
	docs, err := yamldoc.Read(data)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	all, err := c.registry.ReadDocuments(path, c.settings.fileNamespace(), docs)
	for _, d := range docs { // a typo in the kind of a restriction must not remove it
		d = registry.Typed(d)
		kind := unenforced.Misspelled(c.registry.Kinds(), d)
		restricts := kind != nil && kind.Close != nil
		if restricts && d.Name != "" && registry.KindOf(c.registry.Kinds(), d) == nil {
			o := registry.DecodeDocument(registry.Files, kind, d, c.settings.fileNamespace())
			o.Source = d.At(path)
			all = append(all, o)
		}
	}
	if err == nil && c.files != nil {
		sources := c.settings.FileSources()
		sources.Policy = c.env.PolicyFiles
		c.files.Review(path, docs, sources)
		in := new(policyserver.CheckInput)
		for _, d := range docs {
			in.AddDocument(d, c.settings.fileNamespace())
		}
		c.fileInputs.Store(path, in)
	}
	return append(all, c.settings.kumaSelectors(docs)...), err
}

// Ignored describes the restrictions in the files and in Sidecars that have no effect. c may be nil.
func (c *Controller) Ignored() []string {
	if c == nil {
		return nil
	}
	all := c.files.Ignored()
	for _, o := range c.registry.List(registry.Sidecars) {
		if c.covered().withoutAgents[scope{o.Cluster, o.Namespace}] { // istiod enforces all of it
			continue
		}
		for _, p := range o.Warnings {
			all = append(all, fmt.Sprintf("Sidecar %s: %s", o.Name, p))
		}
	}
	return all
}

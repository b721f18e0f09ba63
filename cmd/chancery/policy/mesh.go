package policy

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/policy/istio/meshconfig"
)

// meshConfig reads Istio's mesh config. It keeps the trust domain information that only the server has.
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

package policyserver

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"reflect"
	"slices"
	"sync"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/istio/meshconfig"
	"github.com/chancery-project/chancery/trust"
)

// defaultRoot is Istio's default root namespace.
const defaultRoot = "istio-system"

// meshes combines the policy config, Istio's mesh config, the document's trust domains and what is known of proxies.
type meshes struct {
	root string // fixed, because the scope of objects depends on it

	proxies Surroundings // see Observe
	surveys enforcement.Memo[*survey]

	mu         sync.Mutex       // guards what follows
	file       policy.Mesh      // the settings from Istio's mesh config
	unenforced []policy.Problem // its settings that have no effect
}

// openMesh reads the mesh config file, if any. Its root namespace applies until the next start.
func (d *Controller) openMesh() error {
	d.mesh.root = d.settings.mesh.RootNamespace
	if file := d.settings.config.MeshConfig; file != "" {
		// Without the last valid version, mesh-wide policies in another root namespace would stop applying.
		if err := d.readMesh(file); err != nil && d.readMesh(goodMeshFile(d.env.GoodFile)) != nil {
			return fmt.Errorf("policy.meshConfig: %w", err)
		}
		config.SetDefault(&d.mesh.root, d.mesh.file.RootNamespace)
		d.meshFile = NewWatcher(FilesConfig{
			Paths: []string{file}, Take: d.takeMesh, Gone: func(string) {}, Logger: d.env.Logger,
		})
	}
	config.SetDefault(&d.mesh.root, defaultRoot)
	return nil
}

// goodMeshFile returns the path of the last valid mesh config, or "" if none is kept. goodFile is Env.GoodFile.
func goodMeshFile(goodFile string) string {
	if goodFile == "" {
		return ""
	}
	return filepath.Join(filepath.Dir(goodFile), "policy-mesh.yaml")
}

// CheckMeshConfig predicts whether Open finds a valid mesh config. goodFile is Env.GoodFile.
func (p *Settings) CheckMeshConfig(goodFile string) error {
	trial := &Controller{settings: p, env: Env{Logger: slog.New(slog.DiscardHandler)}} // it keeps no copy
	err := trial.readMesh(p.config.MeshConfig)
	if trial.readMesh(goodMeshFile(goodFile)) == nil {
		return config.Inconclusive(err)
	}
	return err
}

func (d *Controller) readMesh(file string) error {
	data, err := infile.Read(file, yamldoc.MaxFile)
	if err != nil {
		return err
	}
	return d.takeMesh(file, data)
}

// takeMesh loads the contents of the mesh config file, and keeps a copy for the next start.
func (d *Controller) takeMesh(file string, data []byte) error {
	next, err := meshconfig.Read(data)
	if err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	settings := next.Mesh()
	// outboundTrafficPolicy needs no warning if the server enforces it, or has passthrough off anyway.
	next.Unenforced = slices.DeleteFunc(next.Unenforced, func(p policy.Problem) bool {
		closed := d.env.MeshFiles.Sidecars || (d.env.MeshFiles.Proxies && !d.env.MeshFiles.Passthrough)
		return p.Field == "outboundTrafficPolicy" && closed
	})
	for _, w := range slices.Concat(next.Warnings, next.Unenforced) {
		d.env.Logger.Warn("part of Istio's mesh config is not applied", "file", file, "warning", w.String())
	}
	// Once the server has started with this file's root namespace, the file cannot change it.
	if d.mesh.root != "" && d.settings.mesh.RootNamespace == "" && next.RootNamespace != d.mesh.root {
		return fmt.Errorf("%s: rootNamespace is now %q but was %q at startup: restart the server",
			file, next.RootNamespace, d.mesh.root)
	}
	if good := goodMeshFile(d.env.GoodFile); good != "" && good != file {
		if err := durable.Replace(good, data, 0o600); err != nil {
			d.env.Logger.Warn("cannot keep a copy of the mesh config; a restart needs a valid one", "reason", err.Error())
		}
	}
	d.mesh.mu.Lock()
	defer d.mesh.mu.Unlock()
	d.mesh.file = settings
	d.mesh.unenforced = next.Unenforced
	// the authority decides the trust domain; Istio's name for it becomes an alias
	d.mesh.file.TrustDomains = next.Aliases
	return nil
}

// meshNow returns the current mesh-wide settings.
func (d *Controller) meshNow() policy.Mesh {
	doc := d.env.Authority.Document()
	local := LocalDomains(doc, d.env.Domain, d.env.Aliases)
	m := &d.mesh
	m.mu.Lock()
	defer m.mu.Unlock()
	next := d.settings.mesh
	next.RootNamespace = m.root
	next.Providers = map[string]policy.Provider{}
	maps.Copy(next.Providers, m.file.Providers)
	maps.Copy(next.Providers, d.settings.mesh.Providers) // the config takes precedence
	next.Paths = cmp.Or(next.Paths, m.file.Paths, policy.PathBase)
	config.SetDefault(&next.TLS.MinProtocolVersion, m.file.TLS.MinProtocolVersion)
	if len(next.TLS.CipherSuites) == 0 {
		next.TLS.CipherSuites = m.file.TLS.CipherSuites
	}
	next.RegistryOnly = m.file.RegistryOnly
	next.TrustDomains = local
	if lineage := LocalDomains(doc, d.env.Domain, nil); len(lineage) > 1 {
		next.Lineage = lineage
	}
	next.Federated = d.federated()
	for _, o := range m.file.TrustDomains {
		// a federated trust domain is never an alias
		if !slices.Contains(next.TrustDomains, o) && !slices.Contains(next.Federated, o) {
			next.TrustDomains = append(next.TrustDomains, o)
		}
	}
	return next
}

// LocalDomains returns the current trust domain, followed by its aliases: former and future names, and the configured
// ones.
func LocalDomains(doc *document.Document, configured trust.Domain, aliases []trust.Domain) (names []string) {
	all := []trust.Domain{doc.CurrentDomain(configured), configured}
	if b, err := doc.Bundle(configured); err == nil {
		all = append(all, b.Domain())
		for _, k := range b.MigrationBundles() {
			all = append(all, k.Domain())
		}
	}
	for _, d := range append(all, aliases...) {
		names = collect.AppendNew(names, d.String())
	}
	return names
}

// federated returns the configured and imported federated trust domains, sorted.
func (d *Controller) federated() (all []string) {
	all = slices.Collect(maps.Keys(d.env.Authority.Document().Federated))
	if d.env.Federated != nil {
		all = append(all, collect.Map(d.env.Federated(), trust.Domain.String)...)
	}
	return collect.Distinct(all)
}

// followMesh passes changes of the mesh-wide settings to the attacher. Only the mesh config file needs polling.
func (d *Controller) followMesh(ctx context.Context) error {
	var applied policy.Mesh
	return task.Loop{Every: pollInterval, Changed: task.Signals{d.env.Authority.NextDocument}}.Run(ctx, task.Do(func() {
		if d.meshFile != nil {
			d.meshFile.pollUntilSettled(ctx)
		}
		d.denyRevoked()
		if next := d.meshNow(); !reflect.DeepEqual(next, applied) {
			d.views.SetMesh(next)
			applied = next
		}
	}))
}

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
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/istio/meshconfig"
	"github.com/chancery-project/chancery/policy/percluster"
	"github.com/chancery-project/chancery/trust"
)

// defaultRoot is Istio's default root namespace.
const defaultRoot = "istio-system"

// meshSettings combines the policy config, Istio's mesh config and the document's trust domains.
type meshSettings struct {
	configured policy.Mesh // what the group `policy` sets
	path       string      // policy.meshConfig; may be empty
	goodCopy   string      // see goodMeshFile
	meshFiles  FileSources
	logger     *slog.Logger

	authority       Authority
	domain          trust.Domain
	aliases         []trust.Domain
	federatedConfig func() []trust.Domain // see Env.Federated

	root    string   // the root namespace; fixed, because the scope of objects depends on it
	watcher *Watcher // nil without a path

	mu         sync.Mutex       // guards what follows
	file       policy.Mesh      // the settings from Istio's mesh config
	unenforced []policy.Problem // its settings that have no effect
}

// openMeshSettings reads the mesh config file, if any. Its root namespace applies until the next start.
func openMeshSettings(p *Settings, env Env) (*meshSettings, error) {
	m := &meshSettings{
		configured: p.mesh, path: p.config.MeshConfig, goodCopy: goodMeshFile(env.GoodFile), meshFiles: env.MeshFiles,
		logger: env.Logger, authority: env.Authority, domain: env.Domain, aliases: env.Aliases,
		federatedConfig: env.Federated, root: p.mesh.RootNamespace,
	}
	if m.path != "" {
		// Without the last valid version, mesh-wide policies in another root namespace would stop applying.
		if err := m.read(m.path); err != nil && m.read(m.goodCopy) != nil {
			return nil, fmt.Errorf("policy.meshConfig: %w", err)
		}
		config.SetDefault(&m.root, m.file.RootNamespace)
		m.watcher = NewWatcher(FilesConfig{
			Paths: []string{m.path}, Take: m.take, Gone: func(string) {}, Logger: env.Logger,
		})
	}
	config.SetDefault(&m.root, defaultRoot)
	return m, nil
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
	trial := &meshSettings{configured: p.mesh, logger: slog.New(slog.DiscardHandler)} // it keeps no copy
	err := trial.read(p.config.MeshConfig)
	if trial.read(goodMeshFile(goodFile)) == nil {
		return config.Inconclusive(err)
	}
	return err
}

func (m *meshSettings) read(file string) error {
	data, err := infile.Read(file, yamldoc.MaxFile)
	if err != nil {
		return err
	}
	return m.take(file, data)
}

// take loads the contents of the mesh config file, and keeps a copy for the next start.
func (m *meshSettings) take(file string, data []byte) error {
	next, err := meshconfig.Read(data)
	if err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	settings := next.Mesh()
	// outboundTrafficPolicy needs no warning if the server enforces it, or has passthrough off anyway.
	next.Unenforced = slices.DeleteFunc(next.Unenforced, func(p policy.Problem) bool {
		closed := m.meshFiles.Sidecars || (m.meshFiles.Proxies && !m.meshFiles.Passthrough)
		return p.Field == "outboundTrafficPolicy" && closed
	})
	for _, w := range slices.Concat(next.Warnings, next.Unenforced) {
		m.logger.Warn("part of Istio's mesh config is not applied", "file", file, "warning", w.String())
	}
	// Once the server has started with this file's root namespace, the file cannot change it.
	if m.root != "" && m.configured.RootNamespace == "" && next.RootNamespace != m.root {
		return fmt.Errorf("%s: rootNamespace is now %q but was %q at startup: restart the server",
			file, next.RootNamespace, m.root)
	}
	if m.goodCopy != "" && m.goodCopy != file {
		if err := durable.Replace(m.goodCopy, data, 0o600); err != nil {
			m.logger.Warn("cannot keep a copy of the mesh config; a restart needs a valid one", "reason", err.Error())
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.file = settings
	m.unenforced = next.Unenforced
	// the authority decides the trust domain; Istio's name for it becomes an alias
	m.file.TrustDomains = next.Aliases
	return nil
}

// current returns the current mesh-wide settings.
func (m *meshSettings) current() policy.Mesh {
	doc := m.authority.Document()
	local := LocalDomains(doc, m.domain, m.aliases)
	m.mu.Lock()
	defer m.mu.Unlock()
	next := m.configured
	next.RootNamespace = m.root
	next.Providers = map[string]policy.Provider{}
	maps.Copy(next.Providers, m.file.Providers)
	maps.Copy(next.Providers, m.configured.Providers) // the config takes precedence
	next.Paths = cmp.Or(next.Paths, m.file.Paths, policy.PathBase)
	config.SetDefault(&next.TLS.MinProtocolVersion, m.file.TLS.MinProtocolVersion)
	if len(next.TLS.CipherSuites) == 0 {
		next.TLS.CipherSuites = m.file.TLS.CipherSuites
	}
	next.RegistryOnly = m.file.RegistryOnly
	next.TrustDomains = local
	if lineage := LocalDomains(doc, m.domain, nil); len(lineage) > 1 {
		next.Lineage = lineage
	}
	next.Federated = m.federated()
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
func (m *meshSettings) federated() (all []string) {
	all = slices.Collect(maps.Keys(m.authority.Document().Federated))
	if m.federatedConfig != nil {
		all = append(all, collect.Map(m.federatedConfig(), trust.Domain.String)...)
	}
	return collect.Distinct(all)
}

// ignored describes the settings of Istio's mesh config that have no effect on the proxies that this server configures.
func (m *meshSettings) ignored() []string {
	if !m.meshFiles.Proxies {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return collect.Map(m.unenforced, func(p policy.Problem) string { return m.path + ": " + p.String() })
}

// follow passes changes of the settings and of the revoked identities to the attachers, until ctx is canceled. Only the
// mesh config file needs polling.
func (m *meshSettings) follow(ctx context.Context, attachers *percluster.Attachers, revoked *revocationPolicy) error {
	var applied policy.Mesh
	return task.Loop{Every: pollInterval, Changed: task.Signals{m.authority.NextDocument}}.Run(ctx, task.Do(func() {
		if m.watcher != nil {
			m.watcher.pollUntilSettled(ctx)
		}
		revoked.update(m.authority.Document())
		if next := m.current(); !reflect.DeepEqual(next, applied) {
			attachers.SetMesh(next)
			applied = next
		}
	}))
}

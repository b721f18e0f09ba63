package policies

import (
	"context"
	"fmt"
	"maps"
	"os"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/policy"
	istiomesh "github.com/chancery-project/chancery/policy/istio/mesh"
	"github.com/chancery-project/chancery/trust"
)

// defaultRoot is the root namespace where nothing names one, Istio's.
const defaultRoot = "istio-system"

// meshes joins what the config says of the mesh, the file of Istio's mesh config, and the trust domains of the document.
type meshes struct {
	root string // stays: what an object is for hangs on it

	mu   sync.Mutex // guards what follows
	file policy.Mesh
}

// openMesh reads the file of the mesh config, if there is one. What it says of the root namespace counts until the next start.
func (d *Controller) openMesh() error {
	d.mesh.root = d.place.mesh.RootNamespace
	if file := d.place.config.MeshConfig; file != "" {
		data, err := os.ReadFile(file)
		if err == nil {
			err = d.takeMesh(file, data)
		}
		if err != nil {
			return fmt.Errorf("policy.meshConfig: %w", err)
		}
		process.SetDefault(&d.mesh.root, d.mesh.file.RootNamespace)
		d.meshFile = NewWatcher(FilesConfig{Paths: []string{file}, Take: d.takeMesh, Gone: func(string) {}, Logger: d.env.Logger})
	}
	process.SetDefault(&d.mesh.root, defaultRoot)
	return nil
}

// takeMesh takes what the file of the mesh config says.
func (d *Controller) takeMesh(file string, data []byte) error {
	next, err := istiomesh.Read(data)
	if err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	for _, w := range next.Warnings {
		d.env.Logger.Warn("part of Istio's mesh config is not applied", "file", file, "warning", w.String())
	}
	if d.mesh.root != "" && d.place.mesh.RootNamespace == "" && next.RootNamespace != d.mesh.root {
		return fmt.Errorf("%s: rootNamespace is now %q but was %q at startup: restart the server",
			file, next.RootNamespace, d.mesh.root)
	}
	d.mesh.mu.Lock()
	defer d.mesh.mu.Unlock()
	d.mesh.file = next.Mesh()
	d.mesh.file.TrustDomains = next.Aliases // what is ours, the authority says; where Istio has another name for it, that is an alias
	return nil
}

// meshNow says what counts for all policies now.
func (d *Controller) meshNow() policy.Mesh {
	own, others := d.domains()
	m := &d.mesh
	m.mu.Lock()
	defer m.mu.Unlock()
	next := d.place.mesh
	next.RootNamespace = m.root
	next.Providers = map[string]policy.Provider{}
	for _, from := range []map[string]policy.Provider{m.file.Providers, d.place.mesh.Providers} { // the config comes first
		for name, p := range from {
			next.Providers[name] = p
		}
	}
	if next.Paths == "" {
		next.Paths = m.file.Paths
	}
	if next.Paths == "" {
		next.Paths = policy.PathBase
	}
	next.TrustDomains = []string{own.String()}
	for _, o := range others {
		next.TrustDomains = append(next.TrustDomains, o.String())
	}
	next.Foreign = d.foreign()
	for _, o := range m.file.TrustDomains {
		if !slices.Contains(next.TrustDomains, o) && !slices.Contains(next.Foreign, o) { // one that is federated is no alias (decision D24)
			next.TrustDomains = append(next.TrustDomains, o)
		}
	}
	return next
}

// domains returns what the authority is now, and what else counts as that: what it was or will be, and the aliases of the config.
func (d *Controller) domains() (own trust.Domain, others []trust.Domain) {
	doc := d.env.Document()
	own = doc.Present(d.env.Domain)
	add := func(o trust.Domain) {
		if o != own && !slices.Contains(others, o) {
			others = append(others, o)
		}
	}
	add(d.env.Domain)
	if b, err := doc.Bundle(d.env.Domain); err == nil {
		add(b.Domain())
		for _, k := range b.Kin() {
			add(k.Domain())
		}
	}
	for _, a := range d.env.Aliases {
		add(a)
	}
	return own, others
}

// foreign returns the domains that are federated: by the config, and by hand (`chancery trust import`), in order.
func (d *Controller) foreign() (all []string) {
	all = slices.Collect(maps.Keys(d.env.Document().Foreign))
	for _, f := range d.env.Foreign {
		all = append(all, f.String())
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// followMesh tells the attacher what counts for all policies, when that changes.
func (d *Controller) followMesh(ctx context.Context) error {
	var told policy.Mesh
	tick := time.NewTicker(lookEvery)
	defer tick.Stop()
	for {
		if d.meshFile != nil {
			look(ctx, d.meshFile)
		}
		d.denyRevoked()
		if next := d.meshNow(); !reflect.DeepEqual(next, told) {
			d.attacher.SetMesh(next)
			told = next
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

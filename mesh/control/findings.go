package control

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/mesh/destinationrule"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
)

// Findings reports the objects that are invalid, or do not get what they ask for.
type Findings struct {
	registry   *registry.Registry
	publishers *Publishers
	coverage   *Coverage
	files      *fileSource // nil without mesh.files
}

func newFindings(ps *Publishers, files *fileSource) *Findings {
	return &Findings{registry: ps.meshWide.objects.registry, publishers: ps, coverage: newCoverage(ps), files: files}
}

// sorted returns the current findings and further ones, sorted by object and without repetitions.
func (fs *Findings) sorted(more ...finding) (all []finding) {
	seen := map[finding]bool{}
	for _, p := range fs.publishers.serving() {
		more = append(slices.Clip(more), p.findings()...)
	}
	for _, f := range more {
		if !seen[f] {
			seen[f] = true
			all = append(all, f)
		}
	}
	slices.SortFunc(all, func(x, y finding) int {
		return cmp.Or(x.Name.Compare(y.Name), cmp.Compare(x.Kind.Kind, y.Kind.Kind), cmp.Compare(x.Cluster, y.Cluster),
			cmp.Compare(x.cause, y.cause))
	})
	return all
}

// faulty returns the objects that are invalid, then those that are over a limit or in conflict.
func (fs *Findings) faulty() (all []*chanceryv1.InvalidMeshObject) {
	add := func(key registry.Key, source string) *chanceryv1.InvalidMeshObject {
		all = append(all, &chanceryv1.InvalidMeshObject{
			Kind: key.Kind.Kind, Namespace: key.Namespace, Name: key.Name.Name,
			Source: cmp.Or(source, "cluster "+key.Cluster),
		})
		return all[len(all)-1]
	}
	for _, s := range fs.registry.Invalid() {
		o := add(s.Key, s.Source)
		o.LastGood = s.LastGood
		o.Closed = s.Closed
		o.Errors = collect.Map(s.Errors, policy.Problem.String)
	}
	for _, f := range fs.sorted() {
		// An entry that does not fit or is in conflict here still works for the proxies that istiod configures.
		if !f.warning && !(f.Kind == registry.ServiceEntries && fs.coverage.leftToIstio(f)) {
			o := add(f.Key, f.source)
			o.Errors = []string{f.cause}
			o.Effect = f.effect
			o.Closed = f.closed
		}
	}
	return all
}

// warnings describes what valid objects ask for and do not get.
func (fs *Findings) warnings() (lines []string) {
	type warning struct {
		registry.Key
		text string
	}
	var all []warning
	for _, f := range fs.sorted(fs.coverage.current().findings...) {
		if f.warning {
			all = append(all, warning{f.Key, f.cause + "; " + f.effect})
		}
	}
	for _, kind := range fs.registry.Kinds() {
		for _, o := range fs.registry.List(kind) {
			for _, p := range o.Warnings {
				all = append(all, warning{o.Key, p.String()})
			}
		}
	}
	for _, w := range fairShare(all, maxWarnings, func(w warning) string { return w.Namespace }) {
		lines = append(lines, fmt.Sprintf("%s %s: %s", w.Kind.Kind, w.Name, w.text))
	}
	if more := len(all) - len(lines); more > 0 {
		lines = append(lines, "and "+text.Count(more, "more warning")+" about objects")
	}
	return lines
}

// ineffective describes the objects with a harmful finding, except in namespaces whose proxies all get their
// configuration elsewhere.
func (fs *Findings) ineffective() []string {
	var more []finding
	for _, p := range fs.publishers.serving() {
		more = append(more, gapsWithoutPassthrough(p.objects, p.egress.plan.Load())...)
	}
	all := slices.DeleteFunc(fs.sorted(more...), func(f finding) bool {
		return !f.harmful || fs.coverage.leftToIstio(f)
	})
	return collect.Map(all, func(f finding) string {
		return fmt.Sprintf("%s %s: %s; %s", f.Kind.Kind, f.Name, f.cause, f.effect)
	})
}

// closures describes the faulty objects that can close a service to the clients of a namespace.
func (fs *Findings) closures(service registry.Name, client string) (all []string) {
	reach := []string{service.Namespace, client, fs.coverage.settings.config.RootNamespace}
	for _, o := range fs.faulty() {
		own := registry.Name{Namespace: o.Namespace, Name: o.Name}
		rule := o.Kind == destinationrule.Kind.Kind && slices.Contains(reach, o.Namespace)
		if o.Closed && (rule || own.String() == service.String()) && len(all) < maxClosures {
			all = append(all, fmt.Sprintf("%s %s: %s", o.Kind, own, strings.Join(o.Errors, "; ")))
		}
	}
	return all
}

// Ignored describes the restrictions in the files and in Sidecars that have no effect.
func (fs *Findings) Ignored() (all []string) {
	if fs.files != nil {
		all = fs.files.watcher.Ignored()
	}
	for _, o := range fs.registry.List(registry.Sidecars) {
		if fs.coverage.current().withoutAgents[scope{o.Cluster, o.Namespace}] { // istiod enforces all of it
			continue
		}
		for _, p := range o.Warnings {
			all = append(all, fmt.Sprintf("Sidecar %s: %s", o.Name, p))
		}
	}
	return all
}

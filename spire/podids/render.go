package podids

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/labels"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/hostname"
	"github.com/chancery-project/chancery/trust/idpath"
)

// maxPerPod is the number of IDs that a pod gets besides that of its service account.
const maxPerPod = 8

// Renderer renders the objects of one cluster.
type Renderer struct {
	Objects                    []*Object      // sorted by Compare
	Domains                    []trust.Domain // the CA's, the current one first
	ClusterName, ClusterDomain string
	Ignored                    []*regexp.Regexp // namespaces
	// Taken returns an error if an ID belongs to someone else, or may not be issued.
	Taken func(trust.ID) error
}

// Result is the outcome of one object for a pod that it selects.
type Result struct {
	*Object
	ID       trust.ID // in the current trust domain; zero if it is not known
	DNSNames []string

	// Failed is why neither SPIRE nor Chancery serves it. Refused is why only SPIRE does.
	Failed, Refused error
}

// Served reports whether the pod gets the ID.
func (r *Result) Served() bool { return r.Failed == nil && r.Refused == nil }

// Render returns a pod's results in order of preference. It leaves out those that an older object masks. Fallback
// objects apply only if no other object renders for the pod.
func (r *Renderer) Render(p *Pod) (all []Result) {
	if slices.ContainsFunc(r.Ignored, func(e *regexp.Regexp) bool { return e.MatchString(p.Meta.Namespace) }) {
		return nil
	}
	d := &data{
		TrustDomain: r.Domains[0].String(), ClusterName: r.ClusterName, ClusterDomain: r.ClusterDomain,
		PodMeta: &p.Meta, PodSpec: &p.Spec,
	}
	if p.Node != nil {
		d.NodeMeta = &p.Node.Meta
		d.NodeSpec = &p.Node.Spec
	}
	rendered := false
	served := 0
	for _, o := range r.Objects {
		if o.fallback && rendered {
			break
		}
		if o.Invalid != nil || !o.namespaces.Matches(labels.Set(p.NamespaceLabels)) ||
			!o.pods.Matches(labels.Set(p.Meta.Labels)) {
			continue
		}
		x, matches := r.render(o, p, d)
		rendered = rendered || (x.Failed == nil && !o.fallback)
		if x.Failed == nil { // SPIRE's server checks the names, after its controller has chosen the objects
			x.Failed = checkNames(x.DNSNames)
		}
		if x.Failed == nil && (!matches || slices.ContainsFunc(all, x.maskedBy)) {
			continue
		}
		if x.Served() {
			x.Refused = cmp.Or(o.Unsupported, r.refuses(x.ID, p))
		}
		if x.Served() && served == maxPerPod {
			x.Refused = fmt.Errorf("a pod gets at most %d IDs", maxPerPod)
		} else if x.Served() {
			served++
		}
		all = append(all, x)
	}
	return all
}

// Lost returns the objects of the served results whose path and DNS names none of the later results serves.
func Lost(before, after []Result) (all []*Object) {
	for _, x := range before {
		same := func(y Result) bool {
			return y.Served() && x.ID.Path() == y.ID.Path() && slices.Equal(x.DNSNames, y.DNSNames)
		}
		if x.Served() && !slices.ContainsFunc(after, same) {
			all = append(all, x.Object)
		}
	}
	return all
}

// maskedBy reports whether an earlier result has the same hint, or serves the same ID.
func (r *Result) maskedBy(earlier Result) bool {
	sameHint := earlier.Failed == nil && r.Hint != "" && r.Hint == earlier.Hint
	sameID := earlier.Served() && r.ID == earlier.ID
	return sameHint || sameID
}

// render executes an object's templates. matches is false if a workload selector excludes the pod.
func (r *Renderer) render(o *Object, p *Pod, d *data) (x Result, matches bool) {
	x.Object = o
	matches = true
	// ok files an error under Refused if only Chancery has it, and otherwise under Failed.
	ok := func(err error) bool {
		if errors.Is(err, errUnsupported) {
			x.Refused = cmp.Or(x.Refused, err)
		} else {
			x.Failed = cmp.Or(x.Failed, err)
		}
		return err == nil
	}
	if text, err := d.execute(o.id); ok(err) {
		x.ID, err = r.parseID(text)
		ok(err)
	}
	var names []string
	for _, t := range o.names {
		if name, err := d.execute(t); ok(err) {
			names = append(names, name)
		}
	}
	if o.ServiceNames {
		names = append(names, r.serviceNames(p)...)
	}
	for _, name := range names {
		x.DNSNames = collect.AppendNew(x.DNSNames, strings.ToLower(name))
	}
	for _, t := range o.selectors {
		if selector, err := d.execute(t); ok(err) {
			if holds, err := p.matches(selector); ok(err) && !holds {
				matches = false
			}
		}
	}
	return x, matches
}

// parseID accepts each of the CA's trust domains, so that a template with a literal one survives a migration.
func (r *Renderer) parseID(text string) (trust.ID, error) {
	id, err := trust.ParseID(text)
	if err != nil {
		return trust.ID{}, fmt.Errorf("spiffeIDTemplate: %w", err)
	} else if !slices.Contains(r.Domains, id.Domain()) {
		return trust.ID{}, fmt.Errorf("spiffeIDTemplate: %s is not in trust domain %s", id, r.Domains[0])
	}
	return id.WithDomain(r.Domains[0]), nil
}

// serviceNames returns the four DNS names of each Service that selects the pod, from NAME to NAME.NS.svc.DOMAIN.
func (r *Renderer) serviceNames(p *Pod) (all []string) {
	for _, name := range p.Services() {
		short := name + "." + p.Meta.Namespace
		all = append(all, name, short, short+".svc", short+".svc."+r.ClusterDomain)
	}
	slices.Sort(all)
	return all
}

// checkNames requires valid DNS names that are already in normal form.
func checkNames(all []string) error {
	for _, name := range all {
		if parsed, err := hostname.Parse(name); err != nil {
			return fmt.Errorf("dnsNameTemplates: %w", err)
		} else if parsed != name {
			return fmt.Errorf("dnsNameTemplates: %.80q has spaces or a trailing dot", name)
		}
	}
	return nil
}

// refuses returns why a pod may not have an ID, or nil.
func (r *Renderer) refuses(id trust.ID, p *Pod) error {
	namespace, account, isAccount := id.Workload()
	switch {
	case isAccount && namespace == p.Meta.Namespace && account == p.Spec.ServiceAccountName:
		return nil
	case isAccount:
		return fmt.Errorf("%s is the ID of another service account", id)
	case id.Reserved() || strings.HasPrefix(id.Path()+"/", "/spire/"):
		return fmt.Errorf("%s is reserved", id)
	}
	for o := range idpath.Owners(id.Path() + "/") { // with the slash, a namespace at the end counts too
		if o.Namespace != p.Meta.Namespace {
			return fmt.Errorf("%s names another namespace", id)
		}
		if o.Account != "" && o.Account != p.Spec.ServiceAccountName {
			return fmt.Errorf("%s names another service account", id)
		}
	}
	return r.Taken(id)
}

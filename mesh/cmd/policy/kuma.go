package policy

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/kuma"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/lint"
	"github.com/chancery-project/chancery/policy/workloads"
)

// This file reads Kuma's external services and the permissions for them, and adds them to `policy check` and `policy
// diff`. An invalid object may be "closed": it then denies its targets instead of being ignored.

// kumaObjects holds Kuma's objects, which only check and diff use.
type kumaObjects struct {
	config kuma.Config
	zones  []string // the server's clusters
	// objects are Kuma's, with those of files first, so that they override a cluster's. services hold the selectors of
	// Kubernetes Services.
	objects, services []*registry.Object
	first             map[string]string // where each object of a file was first defined
}

func (f *SourceFlags) addKuma(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.kumaConfig, "kuma-config", "",
		"YAML file with the keys of a server's mesh.kuma group (default: the server's)")
}

// kumaSettings reads the group mesh.kuma from the file own, which --kuma-config names, or else from a server's config.
func (w *World) kumaSettings(own string, server *serverConfig) error {
	if own == "" && server == nil {
		return nil
	}
	var c struct {
		Mesh struct {
			Kuma     kuma.Config `json:"kuma"`
			Clusters []struct {
				Name string `json:"name"`
			} `json:"clusters"`
		} `json:"mesh"`
	}
	var text []byte
	var err error
	name := own
	if own == "" {
		name = "config " + server.name
		err = (yamldoc.Document{JSON: server.text}).DecodePart(&c)
	} else if text, err = readYAML(own); err == nil {
		err = (yamldoc.Document{JSON: text}).Decode(&c.Mesh.Kuma)
	}
	if err = cmp.Or(err, c.Mesh.Kuma.Check()); err != nil {
		return fmt.Errorf("mesh.kuma settings in %s: %w", name, err)
	}
	w.kuma.config = c.Mesh.Kuma
	for _, cluster := range c.Mesh.Clusters {
		w.kuma.zones = append(w.kuma.zones, cluster.Name)
	}
	return nil
}

// kumaDocument reports whether a document is Kuma's, and adds it if so. It also records the selectors of Services.
func (w *World) kumaDocument(d yamldoc.Document, source string) bool {
	cluster := registry.Files
	k := &w.kuma
	if source == sourceCluster {
		cluster = ""
	}
	kind := kuma.KindOf(d)
	if d.Kind == "Service" && d.Group() == "" {
		k.services = append(k.services, registry.Decode(cluster, kuma.Selectors, d.JSON, w.namespace()))
	}
	if kind == nil {
		return false
	}
	o := registry.Decode(cluster, kind, d.JSON, w.namespace())
	o.Source = source
	if key := kumaRef(o).String(); k.first[key] == "" {
		k.first = collect.Put(k.first, key, source)
	} else if source != sourceCluster {
		o.Errors = append(o.Errors, policy.Problem{Field: "name",
			Message: "duplicate, first defined at " + k.first[key]})
	}
	w.mentions(d.JSON)
	k.objects = append(k.objects, o)
	return true
}

// kumaOfCluster adds Kuma's objects, and the selectors of Services, from a cluster's objects in JSON.
func (w *World) kumaOfCluster(objects [][]byte) {
	for _, data := range objects {
		var head struct{ APIVersion, Kind string }
		if json.Unmarshal(data, &head) == nil {
			w.kumaDocument(yamldoc.Document{APIVersion: head.APIVersion, Kind: head.Kind, JSON: data}, sourceCluster)
		}
	}
}

// kumaRef names an object in messages. One without a namespace has its mesh in that place.
func kumaRef(o *registry.Object) *policy.Ref {
	return &policy.Ref{Group: kuma.Group, Kind: o.Kind.Kind, Namespace: cmp.Or(o.Namespace, kuma.MeshOf(o)),
		Name: o.Name.Name}
}

func kumaWorkloads(all []*workloads.Workload) (out []kuma.Workload) {
	for _, one := range all {
		aliases := []string{one.Name}
		if one.Pod != nil {
			aliases = append(aliases, one.Pod.OwnerName)
		}
		out = append(out, kuma.Workload{Name: one.String(), Aliases: aliases, Client: mesh.Client{
			Namespace: one.Namespace, ServiceAccount: cmp.Or(one.ServiceAccount, "default"), Labels: one.Labels,
		}})
	}
	return out
}

// compileKuma compiles the valid objects, and those that close their targets. An object of a file replaces that of a
// cluster.
func (w *World) compileKuma(all []*workloads.Workload) *kuma.Mesh {
	k := &w.kuma
	in := kuma.Input{Config: k.config, TrustDomains: w.Mesh.TrustDomains, Zones: k.zones, Workloads: kumaWorkloads(all)}
	in.Objects = slices.DeleteFunc(slices.Concat(k.objects, k.services), func(o *registry.Object) bool {
		return (o.Errors != nil && !o.Closed) || (o.Kind != kuma.Selectors && o.Source != k.first[kumaRef(o).String()])
	})
	if name := k.config.EgressName(); k.config.Egress != "" {
		in.Egress = &mesh.Egress{Namespace: name.Namespace, ServiceAccount: name.Name}
	}
	return kuma.Compile(in)
}

// checkKuma reports the errors and warnings of Kuma's objects.
func (r *report) checkKuma(w *World) {
	if len(w.kuma.objects) == 0 {
		return
	}
	r.Objects += len(w.kuma.objects)
	for _, o := range w.kuma.objects {
		if kuma.Unsupported(o) {
			r.faults(o.Source, kumaRef(o), slices.Concat(o.Errors, o.Warnings))
		} else {
			r.object(o, kumaRef(o))
		}
	}
	m := w.compileKuma(w.Workloads)
	r.Notes = append(r.Notes, m.Notes()...)
	for _, one := range m.Warnings {
		if !one.Object.Closed {
			r.warn(problemJSON{Lint: lint.Reading, Source: one.Object.Source, Object: kumaRef(one.Object),
				Message: one.Message})
		}
	}
}

// externalDiff is the part of a diff that concerns external services.
type externalDiff struct {
	Workloads int           `json:"workloads"`
	Changes   []kuma.Change `json:"changes"`
	Omitted   int           `json:"omitted,omitempty"`
}

// diffKuma compares access to external services between the worlds was (OLD) and is (NEW), which the arguments before
// and after have named. It returns nil if neither side has Kuma's objects.
func diffKuma(was, is *World, all []*workloads.Workload, before, after string) (*externalDiff, error) {
	if len(was.kuma.objects)+len(is.kuma.objects) == 0 {
		return nil, nil
	}
	if before == running || after == running {
		is.Notes = append(is.Notes, "external services were not compared, because a server does not export Kuma's "+
			"objects; compare with its files or with "+cluster)
		return nil, nil
	}
	for _, w := range []*World{was, is} {
		for _, o := range w.kuma.objects {
			if o.Errors == nil {
				continue
			}
			said := fmt.Sprintf("%s: %s: %s", o.Source, kumaRef(o), o.Errors[0])
			if o.Source != sourceCluster {
				return nil, fmt.Errorf("%s", said)
			}
			w.Notes = append(w.Notes, said+" (it is compared as a server without an earlier version reads it)")
		}
	}
	is.kuma.objects = kuma.Applied(was.kuma.objects, is.kuma.objects, time.Now())
	if after != cluster && before == cluster { // applying files leaves the cluster's Services in place
		is.kuma.services = append(is.kuma.services, was.kuma.services...)
	} else if after == cluster {
		was.kuma.services = append(was.kuma.services, is.kuma.services...)
	}
	a, b := versionsOf(was, is, all, areFiles(before, after))
	old := was.compileKuma(a)
	now := is.compileKuma(b)
	olds := kumaWorkloads(a)
	news := kumaWorkloads(b)
	for _, m := range []*kuma.Mesh{old, now} {
		is.Notes = append(is.Notes, m.Notes()...)
		more := m.Dataplanes(news)
		olds = append(olds, more...)
		news = append(news, more...)
	}
	if old.UsesZones() || now.UsesZones() {
		is.Notes = append(is.Notes, "the zones of workloads are unknown here, so sources with kuma.io/zone match none")
	}
	changes := kuma.Diff(old, now, olds, news)
	n := min(len(changes), maxListed)
	return &externalDiff{len(news), append([]kuma.Change{}, changes[:n]...), len(changes) - n}, nil
}

func (d *externalDiff) changed() int {
	if d == nil {
		return 0
	}
	return len(d.Changes) + d.Omitted
}

func (d *externalDiff) print(p Printer) {
	if d == nil {
		return
	}
	p.First(len(d.Changes), "changes of access", func(i int) {
		c := d.Changes[i]
		p.Line("%s %s access to ExternalService %s: %s (before: %s)", c.Workload, c.Result, c.Service, c.New, c.Old)
	})
	p.Line("external services: %s of access among %s",
		text.Count(d.changed(), "change"), text.Count(d.Workloads, "workload"))
}

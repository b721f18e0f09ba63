package policy

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/kuma"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/lint"
	"github.com/chancery-project/chancery/policy/workloads"
)

// This file reads Kuma's external services and the permissions for them, and adds them to `policy check`. An
// invalid object may be "closed": it then denies its targets instead of being ignored.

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

// configure reads the group mesh.kuma from the file own, which --kuma-config names, or else from a server's config.
func (k *kumaObjects) configure(own string, server *serverConfig) error {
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
	k.config = c.Mesh.Kuma
	for _, cluster := range c.Mesh.Clusters {
		k.zones = append(k.zones, cluster.Name)
	}
	return nil
}

// add reports whether a document is Kuma's, and adds it if so. It also records the selectors of Services.
func (k *kumaObjects) add(d yamldoc.Document, source, namespace string) bool {
	cluster := registry.Files
	if source == sourceCluster {
		cluster = ""
	}
	kind := kuma.KindOf(d)
	if d.Kind == "Service" && d.Group() == "" {
		k.services = append(k.services, registry.Decode(cluster, kuma.Selectors, d.JSON, namespace))
	}
	if kind == nil {
		return false
	}
	o := registry.Decode(cluster, kind, d.JSON, namespace)
	o.Source = source
	if key := kumaRef(o).String(); k.first[key] == "" {
		k.first = collect.Put(k.first, key, source)
	} else if source != sourceCluster {
		o.Errors = append(o.Errors, policy.Problem{Field: "name",
			Message: "duplicate, first defined at " + k.first[key]})
	}
	k.objects = append(k.objects, o)
	return true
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

// compile compiles the valid objects, and those that close their targets. An object of a file replaces that of a
// cluster.
func (k *kumaObjects) compile(trustDomains []string, all []*workloads.Workload) *kuma.Mesh {
	in := kuma.Input{Config: k.config, TrustDomains: trustDomains, Zones: k.zones, Workloads: kumaWorkloads(all)}
	in.Objects = slices.DeleteFunc(slices.Concat(k.objects, k.services), func(o *registry.Object) bool {
		return (o.Errors != nil && !o.Closed) || (o.Kind != kuma.Selectors && o.Source != k.first[kumaRef(o).String()])
	})
	if name := k.config.EgressName(); k.config.Egress != "" {
		in.Egress = &mesh.Egress{Namespace: name.Namespace, ServiceAccount: name.Name}
	}
	return kuma.Compile(in)
}

// checkKuma reports the errors and warnings of Kuma's objects.
func (r *report) checkKuma(in *Input) {
	if len(in.kuma.objects) == 0 {
		return
	}
	r.Objects += len(in.kuma.objects)
	for _, o := range in.kuma.objects {
		if kuma.Unsupported(o) {
			r.faults(o.Source, kumaRef(o), slices.Concat(o.Errors, o.Warnings))
		} else {
			r.object(o, kumaRef(o))
		}
	}
	m := in.kuma.compile(in.settings.Mesh.TrustDomains, in.workloads.all)
	r.Notes = append(r.Notes, m.Notes()...)
	for _, one := range m.Warnings {
		if !one.Object.Closed {
			r.warn(problemJSON{Lint: lint.Reading, Source: one.Object.Source, Object: kumaRef(one.Object),
				Message: one.Message})
		}
	}
}

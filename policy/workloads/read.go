package workloads

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/policy"
)

// APIVersion and Kind of a Workload document.
const (
	APIVersion = "chancery.dev/v1"
	Kind       = "Workload"
)

// Workload is a workload and where it was read.
type Workload struct {
	policy.Workload
	Ports  []Port `json:"ports,omitempty"`
	Source string `json:"source,omitempty"` // file:line, or the cluster
}

// Port is one on which a workload listens.
type Port struct {
	Number uint16 `json:"port"`
	// Protocol is http, tcp, or empty if that is not known.
	Protocol string `json:"protocol,omitempty"`
}

// String returns NAMESPACE/NAME.
func (w *Workload) String() string {
	if w.Name == "" {
		return w.Namespace + "/" + w.ServiceAccount
	}
	return w.Namespace + "/" + w.Name
}

// Capability returns what the workload's Envoy sees on a port. The default is HTTP.
func (w *Workload) Capability(port uint16) policy.Capability {
	for _, p := range w.Ports {
		if p.Number == port && p.Protocol == "tcp" {
			return policy.TCP
		}
	}
	return policy.HTTP
}

// Listens reports whether the workload declares the port.
func (w *Workload) Listens(port uint16) bool {
	return slices.ContainsFunc(w.Ports, func(p Port) bool { return p.Number == port })
}

// Known describes the declared ports.
func (w *Workload) Known() string {
	all := make([]string, len(w.Ports))
	for i, p := range w.Ports {
		all[i] = strconv.Itoa(int(p.Number))
	}
	return strings.Join(all, ", ")
}

// object is a Workload document.
type object struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	Metadata   struct {
		Name      string            `json:"name"`
		Namespace string            `json:"namespace"`
		Labels    map[string]string `json:"labels"`
	} `json:"metadata"`
	ServiceAccount string          `json:"serviceAccount"`
	Ports          []Port          `json:"ports"`
	Gateway        *policy.Gateway `json:"gateway"`
}

// meta and pod are the relevant parts of Kubernetes objects.
type meta struct {
	Name      string            `json:"name"`
	Namespace string            `json:"namespace"`
	Labels    map[string]string `json:"labels"`
	Owners    []struct {
		Kind string `json:"kind"`
		Name string `json:"name"`
	} `json:"ownerReferences"`
}

type pod struct {
	ServiceAccount string `json:"serviceAccountName"`
	Containers     []struct {
		Ports []struct {
			Name     string `json:"name"`
			Number   uint16 `json:"containerPort"`
			Protocol string `json:"protocol"`
		} `json:"ports"`
	} `json:"containers"`
}

type template struct {
	Metadata meta `json:"metadata"`
	Spec     pod  `json:"spec"`
}

// Known reports whether a document is a workload in a form that Read reads.
func Known(d yamldoc.Document) bool {
	switch d.Group() + "/" + d.Kind {
	case "/Pod", "/ReplicationController", "apps/Deployment", "apps/StatefulSet", "apps/DaemonSet", "apps/ReplicaSet", "batch/Job", "batch/CronJob":
		return true
	}
	return d.APIVersion == APIVersion && d.Kind == Kind
}

// Read parses a document for which Known is true. namespace is the default namespace.
func Read(d yamldoc.Document, source, namespace string) (*Workload, error) {
	w, err := read(d)
	if err != nil {
		return nil, err
	}
	if w.Namespace == "" {
		w.Namespace = namespace
	}
	w.Source = d.At(source)
	return w, check(w)
}

func read(d yamldoc.Document) (*Workload, error) {
	switch d.Kind {
	case Kind:
		var o object
		if err := d.Decode(&o); err != nil {
			return nil, err
		}
		w := policy.Workload{Namespace: o.Metadata.Namespace, Name: o.Metadata.Name, Labels: o.Metadata.Labels, ServiceAccount: o.ServiceAccount, Gateway: o.Gateway}
		return &Workload{Workload: w, Ports: o.Ports}, nil
	case "Pod":
		var o struct {
			Metadata meta `json:"metadata"`
			Spec     pod  `json:"spec"`
		}
		if err := d.DecodePart(&o); err != nil {
			return nil, err
		}
		return o.Spec.workload(ownerName(&o.Metadata), o.Metadata.Namespace, o.Metadata.Labels), nil
	case "CronJob":
		var o struct {
			Metadata meta `json:"metadata"`
			Spec     struct {
				Job struct {
					Spec struct {
						Template template `json:"template"`
					} `json:"spec"`
				} `json:"jobTemplate"`
			} `json:"spec"`
		}
		if err := d.DecodePart(&o); err != nil {
			return nil, err
		}
		t := o.Spec.Job.Spec.Template
		return t.Spec.workload(o.Metadata.Name, o.Metadata.Namespace, t.Metadata.Labels), nil
	}
	var o struct {
		Metadata meta `json:"metadata"`
		Spec     struct {
			Template template `json:"template"`
		} `json:"spec"`
	}
	if err := d.DecodePart(&o); err != nil {
		return nil, err
	}
	return o.Spec.Template.Spec.workload(o.Metadata.Name, o.Metadata.Namespace, o.Spec.Template.Metadata.Labels), nil
}

// ownerName returns the name that users know a pod by: its Deployment's if a ReplicaSet created it, or else its
// owner's.
func ownerName(m *meta) string {
	if len(m.Owners) == 0 {
		return m.Name
	}
	o := m.Owners[0]
	if hash := m.Labels["pod-template-hash"]; o.Kind == "ReplicaSet" && hash != "" {
		return strings.TrimSuffix(o.Name, "-"+hash)
	}
	return o.Name
}

// volatile labels differ between the pods of one workload, so policies should not select on them.
var volatile = []string{"pod-template-hash", "controller-revision-hash", "statefulset.kubernetes.io/pod-name", "apps.kubernetes.io/pod-index",
	"batch.kubernetes.io/controller-uid", "controller-uid", "batch.kubernetes.io/job-name", "job-name", "pod-template-generation"}

// OfPod returns the workload that a pod belongs to, judging by its name and labels. Pods of one Deployment, StatefulSet
// or DaemonSet get the same name.
func OfPod(p policy.Workload, source string) *Workload {
	w := &Workload{Workload: p, Source: source}
	w.Labels = maps.Clone(p.Labels)
	last := strings.LastIndexByte(p.Name, '-')
	switch hash := p.Labels["pod-template-hash"]; {
	case last < 0:
	case hash != "":
		if before, ok := strings.CutSuffix(p.Name[:last], "-"+hash); ok {
			w.Name = before
		}
	case p.Labels["statefulset.kubernetes.io/pod-name"] == p.Name, p.Labels["controller-revision-hash"] != "":
		w.Name = p.Name[:last]
	}
	for _, l := range volatile {
		delete(w.Labels, l)
	}
	return w
}

func (p *pod) workload(name, namespace string, labels map[string]string) *Workload {
	w := &Workload{Workload: policy.Workload{Namespace: namespace, Name: name, Labels: maps.Clone(labels), ServiceAccount: p.ServiceAccount}}
	for _, l := range volatile {
		delete(w.Labels, l)
	}
	if w.ServiceAccount == "" {
		w.ServiceAccount = "default"
	}
	w.Gateway = policy.GatewayOf(labels)
	for _, c := range p.Containers {
		for _, port := range c.Ports {
			if port.Protocol == "" || port.Protocol == "TCP" {
				w.Ports = append(w.Ports, Port{port.Number, protocolOf(port.Name)})
			}
		}
	}
	return w
}

// protocolOf reads the name of a port as Istio does: its first word is the protocol.
func protocolOf(name string) string {
	word, _, _ := strings.Cut(name, "-")
	switch word {
	case "http", "http2", "grpc":
		return "http"
	case "tcp", "tls", "https", "mongo", "mysql", "redis":
		return "tcp"
	}
	return ""
}

// bounds on what an object may say.
const (
	maxLabels = 64
	maxPorts  = 256
)

func check(w *Workload) error {
	switch {
	case w.Namespace == "":
		return fmt.Errorf("metadata.namespace is missing")
	case w.Name == "":
		return fmt.Errorf("metadata.name is missing")
	case len(w.Labels) > maxLabels:
		return fmt.Errorf("it has %d labels; at most %d are allowed", len(w.Labels), maxLabels)
	case len(w.Ports) > maxPorts:
		return fmt.Errorf("it has %d ports; at most %d are allowed", len(w.Ports), maxPorts)
	}
	for i, p := range w.Ports {
		if p.Number == 0 {
			return fmt.Errorf("ports[%d].port is missing; it should be 1 to 65535", i)
		}
		if p.Protocol != "" && p.Protocol != "http" && p.Protocol != "tcp" {
			return fmt.Errorf("ports[%d].protocol is %q; it should be http or tcp, or omitted if unknown",
				i, p.Protocol)
		}
	}
	return nil
}

// Join drops those that occur twice, as the pods of one Deployment do, joining their ports, and sorts by namespace and name.
func Join(all []*Workload) []*Workload {
	var out []*Workload
	seen := map[string][]*Workload{}
next:
	for _, w := range all {
		key := w.String()
		for _, o := range seen[key] {
			if o.same(w) {
				for _, p := range w.Ports {
					if !slices.Contains(o.Ports, p) {
						o.Ports = append(o.Ports, p)
					}
				}
				continue next
			}
		}
		copied := *w
		copied.Ports = slices.Clone(w.Ports)
		seen[key] = append(seen[key], &copied)
		out = append(out, &copied)
	}
	slices.SortStableFunc(out, func(a, b *Workload) int { return strings.Compare(a.String(), b.String()) })
	return out
}

func (w *Workload) same(o *Workload) bool {
	return w.ServiceAccount == o.ServiceAccount && maps.Equal(w.Labels, o.Labels) && (w.Gateway == nil) == (o.Gateway == nil) &&
		(w.Gateway == nil || w.Gateway.Name == o.Gateway.Name)
}

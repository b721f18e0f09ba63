package workloads

import (
	"cmp"
	"encoding/json/jsontext"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/gateway"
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

	pods     []instance // its known pods, with their volatile labels
	owner    string     // Name, before Distinguish replaced it with a pod's
	explicit bool       // from a Workload document, whose protocols override those of Services
	reported bool       // from OfPod, so that its Services and most of its ports are not known
	// proxyPorts are the ports that Linkerd's injector would add to a manifest, by name.
	proxyPorts map[string]uint16
	// portNames are the named ports of a reported pod; see TakePorts.
	portNames map[string][]uint16
}

// Port is a port on which a workload listens.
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
	if w.protocol(port) == "tcp" && !gateway.Of(w.Labels, false).Terminates(port) {
		return policy.TCP
	}
	return policy.HTTP
}

// AssumesHTTP reports whether Capability is only the default, because the source of the workload does not give
// protocols.
func (w *Workload) AssumesHTTP(port uint16) bool {
	return w.reported && w.Gateway == nil && w.protocol(port) == ""
}

// protocol returns http, tcp or "". Without a declaration, a reported pod's port goes by its name or number.
func (w *Workload) protocol(port uint16) (protocol string) {
	for _, p := range w.Ports {
		if p.Number == port && protocol != "tcp" {
			protocol = cmp.Or(p.Protocol, protocol)
		}
	}
	if protocol != "" || !w.reported {
		return protocol
	}
	names := cmp.Or(w.Pod, &policy.Pod{}).PortNames
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if slices.Contains(names[name], port) {
			return servicePort{Name: name, Port: port}.protocol()
		}
	}
	return servicePort{Port: port}.protocol()
}

// Listens reports whether the workload declares the port.
func (w *Workload) Listens(port uint16) bool {
	return slices.ContainsFunc(w.Ports, func(p Port) bool { return p.Number == port })
}

// Known describes the declared ports.
func (w *Workload) Known() string {
	all := collect.Map(w.Ports, func(p Port) string { return strconv.Itoa(int(p.Number)) })
	return strings.Join(all, ", ")
}

// object is a Workload document.
type object struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	Metadata   struct {
		Name        string            `json:"name"`
		Namespace   string            `json:"namespace"`
		Labels      map[string]string `json:"labels"`
		Annotations map[string]string `json:"annotations"`
	} `json:"metadata"`
	ServiceAccount string `json:"serviceAccount"`
	Ports          []struct {
		Port
		Name   string   `json:"name"`
		Probes []string `json:"probes"`
	} `json:"ports"`
	Gateway *policy.Gateway `json:"gateway"`
}

// workload converts a Workload document.
func (o *object) workload() (*Workload, error) {
	w := &Workload{explicit: true, Workload: policy.Workload{
		Namespace: o.Metadata.Namespace, Name: o.Metadata.Name, Labels: o.Metadata.Labels,
		ServiceAccount: o.ServiceAccount, Gateway: cmp.Or(o.Gateway, policy.GatewayOf(o.Metadata.Labels)),
	}}
	pod := policy.Pod{Annotations: policyAnnotations(o.Metadata.Annotations)}
	for i, p := range o.Ports {
		w.Ports = append(w.Ports, p.Port)
		if p.Name != "" {
			pod.PortNames = collect.Put(pod.PortNames, p.Name, append(pod.PortNames[p.Name], p.Number))
		}
		for _, path := range p.Probes {
			if !strings.HasPrefix(path, "/") || strings.Contains(path, "?") {
				return nil, fmt.Errorf("ports[%d].probes has %q; it should be a path such as /ready", i, path)
			}
			pod.Probes = collect.Put(pod.Probes, p.Number, collect.Distinct(append(pod.Probes[p.Number], path)))
		}
	}
	if !reflect.ValueOf(pod).IsZero() {
		w.Pod = &pod
	}
	return w, nil
}

// meta and pod are the relevant parts of Kubernetes objects.
type meta struct {
	Name      string            `json:"name"`
	Namespace string            `json:"namespace"`
	Labels    map[string]string `json:"labels"`
	UID       string            `json:"uid"`
	Owners    []struct {
		Kind string `json:"kind"`
		Name string `json:"name"`
	} `json:"ownerReferences"`
}

type pod struct {
	ServiceAccount string      `json:"serviceAccountName"`
	OldAccount     string      `json:"serviceAccount"` // a deprecated alias
	Containers     []container `json:"containers"`
	InitContainers []container `json:"initContainers"`
}

type container struct {
	Ports []struct {
		Name     string `json:"name"`
		Number   uint16 `json:"containerPort"`
		Protocol string `json:"protocol"`
	} `json:"ports"`
}

// template is a pod or a pod template.
type template struct {
	Metadata meta `json:"metadata"`
	Spec     pod  `json:"spec"`
}

// controller is an object with a pod template of type T.
type controller[T any] struct {
	Metadata meta `json:"metadata"`
	Spec     struct {
		Template T   `json:"template"`
		Replicas any `json:"replicas"`
		Ordinals struct {
			Start int `json:"start"`
		} `json:"ordinals"`
		Job struct {
			Spec struct {
				Template T `json:"template"`
			} `json:"spec"`
		} `json:"jobTemplate"`
	} `json:"spec"`
}

func (c *controller[T]) template(kind string) T {
	if kind == "CronJob" {
		return c.Spec.Job.Spec.Template
	}
	return c.Spec.Template
}

// Known reports whether a document is a workload in a form that Read reads.
func Known(d yamldoc.Document) bool {
	switch d.Group() + "/" + d.Kind {
	case "/Pod", "/ReplicationController", "apps/Deployment", "apps/StatefulSet", "apps/DaemonSet",
		"apps/ReplicaSet", "batch/Job", "batch/CronJob":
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
	w.Namespace = cmp.Or(w.Namespace, namespace)
	w.Source = d.At(source)
	return w, check(w)
}

// read parses a document by its kind.
func read(d yamldoc.Document) (*Workload, error) {
	switch d.Kind {
	case Kind:
		var o object
		if err := d.Decode(&o); err != nil {
			return nil, err
		}
		return o.workload()
	case "Pod":
		var o template
		err := d.DecodePart(&o)
		if err != nil {
			return nil, err
		}
		w := o.Spec.workload(ownerName(&o.Metadata), o.Metadata.Namespace, o.Metadata.Labels)
		w.setAside(o.Metadata.Name)
		if o.Metadata.UID == "" { // a pod from a cluster has all its containers
			w.proxyPorts = proxyPortsOf(d.JSON)
		}
		w.Pod, err = DescribePod(d.JSON)
		return w, err
	}
	return readController(d)
}

// readController parses an object with a pod template, such as a Deployment. It decodes the template twice: as a
// struct, and as raw JSON for DescribePod.
func readController(d yamldoc.Document) (*Workload, error) {
	var o controller[template]
	var raw controller[jsontext.Value]
	err := cmp.Or(d.DecodePart(&o), d.DecodePart(&raw))
	if err != nil {
		return nil, err
	}
	t := o.template(d.Kind)
	w := t.Spec.workload(o.Metadata.Name, o.Metadata.Namespace, t.Metadata.Labels)
	w.setAside("")
	replicas, given := o.Spec.Replicas.(float64)
	if !given {
		replicas = 1
	}
	w.predictPods(d.Kind, o.Spec.Ordinals.Start, int(min(replicas, maxReplicas)))
	w.Pod = &policy.Pod{}
	if text := raw.template(d.Kind); text != nil {
		w.proxyPorts = proxyPortsOf(text)
		w.Pod, err = DescribePod(text)
		if err != nil {
			return nil, fmt.Errorf("pod template: %w", err)
		}
	}
	w.Pod.OwnerKind = d.Kind
	w.Pod.OwnerName = w.Name
	if owners := o.Metadata.Owners; d.Kind == "ReplicaSet" && len(owners) > 0 && owners[0].Kind == "Deployment" {
		w.Pod.OwnerKind = owners[0].Kind
		w.Pod.OwnerName = owners[0].Name
	}
	return w, nil
}

// ownerName returns the name that users know a pod by: its Deployment's if a ReplicaSet created it, or else its
// owner's.
func ownerName(m *meta) string {
	if len(m.Owners) == 0 || m.Owners[0].Kind == "Node" {
		return m.Name
	}
	o := m.Owners[0]
	if hash := m.Labels["pod-template-hash"]; o.Kind == "ReplicaSet" && hash != "" {
		return strings.TrimSuffix(o.Name, "-"+hash)
	}
	return o.Name
}

// OfPod returns the workload that a pod belongs to, judging by its name and labels. Pods of one Deployment, StatefulSet
// or DaemonSet get the same name.
func OfPod(p policy.Workload, source string) *Workload {
	w := &Workload{Workload: p, Source: source, reported: true}
	w.Labels = maps.Clone(p.Labels)
	w.Gateway = cmp.Or(p.Gateway, policy.GatewayOf(p.Labels))
	w.Name = controllerOf(&p)
	w.setAside(p.Name)
	return w
}

// TakePorts gives a workload from OfPod the ports of the same pod, as Read has returned it.
func (w *Workload) TakePorts(pod *Workload) {
	w.Ports = collect.AppendNew(w.Ports, pod.Ports...)
	w.portNames = pod.Pod.PortNames
}

// controllerOf infers the name of a pod's controller from its name and labels. Without one, it returns the pod's name.
func controllerOf(p *policy.Workload) string {
	last := strings.LastIndexByte(p.Name, '-')
	switch hash := p.Labels["pod-template-hash"]; {
	case last < 0:
	case p.Labels["job-name"] != "":
		return p.Labels["job-name"]
	case hash != "":
		if before, ok := strings.CutSuffix(p.Name[:last], "-"+hash); ok {
			return before
		}
	case p.Labels[podNameLabel] == p.Name, p.Labels["controller-revision-hash"] != "":
		return p.Name[:last]
	}
	return p.Name
}

// workload returns the workload of a pod's spec, with the TCP ports of its containers.
func (p *pod) workload(name, namespace string, labels map[string]string) *Workload {
	w := &Workload{Workload: policy.Workload{
		Namespace: namespace, Name: name, Labels: maps.Clone(labels), Gateway: policy.GatewayOf(labels),
		ServiceAccount: cmp.Or(p.ServiceAccount, p.OldAccount, "default"),
	}}
	for _, c := range slices.Concat(p.Containers, p.InitContainers) {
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
	word, _, _ := strings.Cut(strings.ToLower(name), "-")
	switch word {
	case "http", "http2", "http_proxy", "grpc", "kubernetes.io/h2c":
		return "http"
	case "tcp", "tls", "https", "mongo", "mysql", "redis":
		return "tcp"
	}
	return ""
}

// Limits of one workload.
const (
	maxLabels = 64
	maxPorts  = 256
)

// check validates a workload that was read.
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

// Join merges the workloads that have one name and that policies treat alike, such as the pods of one Deployment. It
// combines their ports and pods, and sorts the result by namespace and name. It does not change its argument.
func Join(all []*Workload) []*Workload {
	seen := make(map[string][]*Workload, len(all))
next:
	for _, w := range all {
		key := w.String()
		for _, o := range seen[key] {
			if o.same(w) {
				o.Ports = collect.AppendNew(o.Ports, w.Ports...)
				o.pods = append(o.pods, w.pods...)
				o.Pod = cmp.Or(o.Pod, w.Pod)
				if o.Gateway != nil && len(o.Gateway.Services) == 0 {
					o.Gateway = w.Gateway
				}
				continue next
			}
		}
		copied := *w
		copied.Ports = slices.Clone(w.Ports)
		copied.pods = slices.Clone(w.pods)
		seen[key] = append(seen[key], &copied)
	}
	var out []*Workload
	for _, key := range slices.Sorted(maps.Keys(seen)) {
		out = append(out, seen[key]...)
	}
	return out
}

// same reports whether policies treat two workloads alike. The details of their pods are compared only if both have
// them.
func (w *Workload) same(o *Workload) bool {
	return w.ServiceAccount == o.ServiceAccount && maps.Equal(w.Labels, o.Labels) &&
		sameGateway(w.Gateway, o.Gateway) && samePod(w.Pod, o.Pod)
}

func sameGateway(a, b *policy.Gateway) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.Name == b.Name && a.Class == b.Class && a.Waypoint == b.Waypoint
}

func samePod(a, b *policy.Pod) bool {
	return a == nil || b == nil || (maps.Equal(a.Annotations, b.Annotations) &&
		maps.EqualFunc(a.PortNames, b.PortNames, slices.Equal) && maps.EqualFunc(a.Probes, b.Probes, slices.Equal))
}

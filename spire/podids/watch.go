package podids

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/kube/podwatch"
)

const resource = "clusterspiffeids"

var groupVersion = schema.GroupVersion{Group: "spire.spiffe.io", Version: "v1alpha1"}

// object is a ClusterSPIFFEID. It is immutable.
type object struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`

	Spec   json.RawMessage `json:"spec"`
	Status struct {
		Conditions []metav1.Condition `json:"conditions"`
	} `json:"status"`
}

// DeepCopyObject implements runtime.Object.
func (o *object) DeepCopyObject() runtime.Object { return new(*o) }

// node is what is kept of a node.
type node struct {
	metav1.TypeMeta
	Node
}

// DeepCopyObject implements runtime.Object.
func (n *node) DeepCopyObject() runtime.Object { return n }

// snapshot is the parsed objects of the configured class. It is immutable.
type snapshot struct {
	objects                            []*Object
	hasNames, readsNodes, readsDetails bool // whether any object has that property; see Object
}

// connect creates the watches.
func (k *Cluster) connect() {
	view := k.pods.API()
	logger := k.env.Logger.With("cluster", k.name)
	newWatch := func() *kube.Watch { return &kube.Watch{Logger: logger, Hint: hint, Trim: trim} }
	k.namespaceWatch = view.Watch(kube.Namespaces, newWatch())
	k.nodeWatch = view.Watch(kube.Nodes, newWatch())
	k.kind = &kube.KindWatch{Hint: hint, Logger: logger}
	view.WatchKind(kube.JSONKind[object](groupVersion.Group, "ClusterSPIFFEID", resource, groupVersion.Version),
		k.kind, newWatch)
	objects := k.kind.Versions[0]
	k.client = objects.Client
	mirror(k, k.namespaceWatch, &k.namespaces, func() { k.changes++ })
	mirror(k, k.nodeWatch, &k.nodes, func() {
		if k.parsed.readsNodes {
			k.changes++
		}
	})
	mirror(k, objects, &k.objects, k.parse)
	k.kind.OnAbsent = func() { objects.Replace(nil) }
	touch := func(*podwatch.Pod) { k.podChanges.Add(1) }
	k.follower = k.pods.Subscribe("ClusterSPIFFEIDs", podwatch.Needs{Labels: true, Details: true}, podwatch.Handler{
		Put: touch, Drop: touch, Replace: func([]*podwatch.Pod) { touch(nil) },
	})
}

// hint adds the remedy to an error that is caused by missing RBAC permissions.
func hint(err error) error {
	if apierrors.IsForbidden(err) {
		return fmt.Errorf("%w; let the server list and watch it, or set spire.clusterSPIFFEIDs.enabled in the chart",
			err)
	}
	return err
}

// trim keeps only the fields of a watched object that are used, to save memory.
func trim(in runtime.Object) runtime.Object {
	switch o := in.(type) {
	case *corev1.Namespace:
		return &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: o.Name, Labels: podwatch.InternEntries(o.Labels)}}
	case *corev1.Node:
		return &node{Node: Node{Spec: o.Spec, Meta: Meta{
			Name: o.Name, GenerateName: o.GenerateName, UID: o.UID, OwnerReferences: o.OwnerReferences,
			Labels: podwatch.InternEntries(o.Labels), Annotations: podwatch.InternEntries(o.Annotations),
		}}}
	case *object:
		kept := *o
		kept.ObjectMeta = metav1.ObjectMeta{
			Name: o.Name, UID: o.UID, CreationTimestamp: o.CreationTimestamp, Generation: o.Generation,
		}
		return &kept
	}
	return in
}

func nameOf(o runtime.Object) string {
	if n, is := o.(*node); is {
		return n.Meta.Name
	}
	m, _ := meta.Accessor(o) // the other kinds have metadata
	return m.GetName()
}

// mirror makes a watch keep its objects in a map, which is nil until the first list. changed is called with k.mu held.
func mirror[T runtime.Object](k *Cluster, w *kube.Watch, byName *map[string]T, changed func()) {
	w.Put = func(o runtime.Object) {
		k.mu.Lock()
		defer k.mu.Unlock()
		if !reflect.DeepEqual((*byName)[nameOf(o)], o) {
			(*byName)[nameOf(o)] = o.(T)
			changed()
		}
	}
	w.Drop = func(o runtime.Object) {
		k.mu.Lock()
		defer k.mu.Unlock()
		delete(*byName, nameOf(o))
		changed()
	}
	w.Replace = func(list []runtime.Object) {
		k.mu.Lock()
		defer k.mu.Unlock()
		*byName = make(map[string]T, len(list))
		for _, o := range list {
			(*byName)[nameOf(o)] = o.(T)
		}
		changed()
	}
}

// parse brings k.parsed up to date, unless only a status has changed. The caller holds k.mu.
func (k *Cluster) parse() {
	sameSpec := func(a, b *object) bool { return a.UID == b.UID && slices.Equal(a.Spec, b.Spec) }
	if maps.EqualFunc(k.objects, k.parsedFrom, sameSpec) {
		return
	}
	var next snapshot
	for _, raw := range k.objects {
		if o := Parse(&raw.ObjectMeta, raw.Spec); k.config.Reads(o.Class) {
			next.objects = append(next.objects, o)
			next.hasNames = next.hasNames || o.HasNames()
			next.readsNodes = next.readsNodes || o.ReadsNodes
			next.readsDetails = next.readsDetails || o.ReadsDetails
		}
	}
	slices.SortFunc(next.objects, Compare)
	k.parsed = next
	k.parsedFrom = maps.Clone(k.objects)
	k.changes++
}

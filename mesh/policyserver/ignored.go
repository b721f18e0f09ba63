package policyserver

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"sync"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/kube/events"
	"github.com/chancery-project/chancery/mesh/kuma"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/unenforced"
	"github.com/chancery-project/chancery/policy/linkerd"
)

// This file finds the restrictions that Chancery does not implement.

// ignoredKind watches one cluster's objects of a kind that is not implemented, only to warn about them. Policies do not
// wait for this watch.
type ignoredKind struct {
	unenforced.Kind
	cluster string
	watch   kube.KindWatch
	objects sync.Map // the ignoredObjects that restrict something, by registry.Name
}

type ignoredObject struct {
	registry.Name
	uid string
	why string // empty if the object restricts nothing
}

// withSpec is an object of any kind.
type withSpec struct {
	metav1.PartialObjectMetadata `json:",inline"`
	Spec                         json.RawMessage `json:"spec,omitempty"`
	Status                       json.RawMessage `json:"status,omitempty"`
}

// DeepCopyObject implements runtime.Object. Nothing changes the fields that the copy shares.
func (o *withSpec) DeepCopyObject() runtime.Object { return new(*o) }

// configures reports whether the server configures the proxies of a cluster that an API group is meant for.
func (d *Controller) configures(cluster, group string) bool {
	switch group {
	case linkerd.Group:
		return d.env.Proxies.Name == cluster
	case kuma.Group:
		return d.env.MeshFiles.Proxies && !d.env.MeshFiles.KumaOff
	}
	return d.env.MeshFiles.Proxies
}

// watchIgnored prepares a watch of each unimplemented kind that is meant for the proxies that this server configures.
func (d *Controller) watchIgnored(cluster string, view *kube.API) {
	for _, kind := range unenforced.Kinds {
		implemented := kind.Kind == registry.Sidecars.Kind && d.env.MeshFiles.Sidecars
		if kind.Resource == "" || implemented || !d.configures(cluster, kind.Group) {
			continue
		}
		k := &ignoredKind{Kind: kind, cluster: cluster}
		k.watch = kube.KindWatch{Optional: true, OnAbsent: k.objects.Clear, Logger: d.env.Logger.With("cluster", cluster)}
		watched := kube.JSONKind[withSpec](kind.Group, kind.Kind, kind.Resource, kind.Version)
		view.WatchKind(watched, &k.watch, k.newWatch)
		d.ignored = append(d.ignored, k)
	}
}

func (k *ignoredKind) newWatch() *kube.Watch {
	return kube.Reader[ignoredObject]{
		Parse: func(o runtime.Object) ignoredObject {
			m := o.(*withSpec)
			data, _ := json.Marshal(withSpec{Spec: m.Spec, Status: m.Status}) // it has been decoded from JSON
			return ignoredObject{registry.Name{Namespace: m.Namespace, Name: m.Name}, string(m.UID), k.Gap(data)}
		},
		Put:  k.put,
		Drop: func(o ignoredObject) { k.objects.Delete(o.Name) },
		Replace: func(all []ignoredObject) {
			k.objects.Clear()
			for _, o := range all {
				k.put(o)
			}
		},
	}.Attach(&kube.Watch{Logger: k.watch.Logger})
}

func (k *ignoredKind) put(o ignoredObject) {
	if o.why == "" {
		k.objects.Delete(o.Name)
	} else {
		k.objects.Store(o.Name, o)
	}
}

// leftToIstio reports whether a namespace's objects reach Istio's sidecars, and no Envoy that an agent configures.
// istiod then enforces them.
func (s *survey) leftToIstio(cluster, namespace string) bool {
	at := [2]string{cluster, namespace}
	return s.withIstio[at] && !s.withAgent[at]
}

// recordEnvoy records a pod's proxy for leftToIstio. The root namespace's objects reach the whole cluster, so each pod
// counts for that namespace too.
func (s *survey) recordEnvoy(c cohort) {
	for _, at := range [][2]string{{c.cluster, c.Namespace}, {c.cluster, s.mesh.root}} {
		s.withIstio[at] = s.withIstio[at] || c.enforcer == dataplane.Istio
		s.withAgent[at] = s.withAgent[at] || c.enforcer.HasAgent()
	}
}

// hasIgnored reports whether a cluster has an object of a kind that is not implemented.
func (d *Controller) hasIgnored() bool {
	for _, k := range d.ignored {
		for range k.objects.Range {
			return true
		}
	}
	return false
}

// ignoredIn describes a cluster's objects of the kinds that are not implemented.
func (d *Controller) ignoredIn(cluster string) (all []events.Notice) {
	for _, k := range d.ignored {
		if k.cluster != cluster {
			continue
		}
		for _, value := range k.objects.Range {
			o := value.(ignoredObject)
			doc := k.Document(o.String())
			all = append(all, events.Notice{
				APIVersion: doc.APIVersion, Kind: doc.Kind, Namespace: o.Namespace, Name: o.Name.Name, UID: o.uid,
				Reason: events.Warning, Message: unenforced.Describe(doc, o.why),
			})
		}
	}
	slices.SortFunc(all, func(a, b events.Notice) int { return cmp.Compare(a.Message, b.Message) })
	return slices.DeleteFunc(all, func(n events.Notice) bool { return d.surveyed().leftToIstio(cluster, n.Namespace) })
}

// Ignored describes the restrictions in clusters, files and Istio's mesh config that have no effect, and the kinds of
// which that is not known. d may be nil.
func (d *Controller) Ignored() (all, unknown []string) {
	if d == nil {
		return nil, nil
	}
	all = d.files.Ignored()
	for _, r := range d.readers {
		for _, n := range d.ignoredIn(r.name) {
			all = append(all, r.source+": "+n.Message)
		}
	}
	for _, k := range d.ignored {
		if _, err := k.watch.Failing(); err != nil {
			unknown = append(unknown, fmt.Sprintf("cannot read %s from %s: %.300s", k.Resource, sourceOf(k.cluster), err))
		}
	}
	d.mesh.mu.Lock()
	defer d.mesh.mu.Unlock()
	for _, p := range d.mesh.unenforced {
		if d.env.MeshFiles.Proxies {
			all = append(all, d.settings.config.MeshConfig+": "+p.String())
		}
	}
	return all, unknown
}

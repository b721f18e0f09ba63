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
	"github.com/chancery-project/chancery/kube/events"
	"github.com/chancery-project/chancery/mesh/kuma"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/unenforced"
	"github.com/chancery-project/chancery/policy/linkerd"
)

// This file finds the restrictions that Chancery does not implement.

// ignoredKinds are the watches of all such kinds in all clusters.
type ignoredKinds []*ignoredKind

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
func (env Env) configures(cluster, group string) bool {
	switch group {
	case linkerd.Group:
		return env.Proxies.Name == cluster
	case kuma.Group:
		return env.MeshFiles.Proxies && !env.MeshFiles.KumaOff
	}
	return env.MeshFiles.Proxies
}

// watchIgnored prepares a watch of each unimplemented kind that is meant for the proxies that this server configures.
func watchIgnored(env Env, cluster string, api *kube.API) (all ignoredKinds) {
	for _, kind := range unenforced.Kinds {
		implemented := kind.Kind == registry.Sidecars.Kind && env.MeshFiles.Sidecars
		if kind.Resource == "" || implemented || !env.configures(cluster, kind.Group) {
			continue
		}
		k := &ignoredKind{Kind: kind, cluster: cluster}
		k.watch = kube.KindWatch{Optional: true, OnAbsent: k.objects.Clear, Logger: env.Logger.With("cluster", cluster)}
		watched := kube.JSONKind[withSpec](kind.Group, kind.Kind, kind.Resource, kind.Version)
		api.WatchKind(watched, &k.watch, k.newWatch)
		all = append(all, k)
	}
	return all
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

// any reports whether a cluster has an object of a kind that is not implemented.
func (kinds ignoredKinds) any() bool {
	for _, k := range kinds {
		for range k.objects.Range {
			return true
		}
	}
	return false
}

// notices describes a cluster's objects, except in the namespaces whose objects istiod enforces.
func (kinds ignoredKinds) notices(
	cluster string, leftToIstio func(cluster, namespace string) bool,
) (all []events.Notice) {
	for _, k := range kinds {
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
	return slices.DeleteFunc(all, func(n events.Notice) bool { return leftToIstio(cluster, n.Namespace) })
}

// failures describes the kinds that cannot be read.
func (kinds ignoredKinds) failures() (all []string) {
	for _, k := range kinds {
		if _, err := k.watch.Failing(); err != nil {
			all = append(all, fmt.Sprintf("cannot read %s from %s: %.300s", k.Resource, sourceOf(k.cluster), err))
		}
	}
	return all
}

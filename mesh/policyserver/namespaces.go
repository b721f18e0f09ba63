package policyserver

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/mesh/policyserver/watch"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/linkerd"
)

// namespaceWatch reads the defaults that one cluster's Namespaces set for Linkerd's policies.
type namespaceWatch struct {
	*kube.Watch
	controller *Controller
	source     string
	known      map[string]string // the JSON of each Namespace with defaults; owned by the watch's callbacks
}

func namespacesOf(cluster string) string { return sourceOf(cluster) + " (namespaces)" }

// openNamespaces prepares the watches, without contacting any cluster.
func (d *Controller) openNamespaces() error {
	for _, c := range d.linkerdClusters() {
		view, err := d.env.PodWatch.API(c.name, c.kubeconfig)
		if err != nil {
			return fmt.Errorf("linkerd: watching the namespaces of cluster %s: %w", c.name, err)
		}
		w := &namespaceWatch{controller: d, source: namespacesOf(c.name)}
		w.Watch = view.Watch(kube.Namespaces, &kube.Watch{
			Put: w.put, Drop: func(o runtime.Object) { w.drop(o.(*corev1.Namespace).Name) }, Replace: w.replace,
			Hint: namespacesHint, Logger: d.env.Logger.With("cluster", c.name),
		})
		d.namespaces = append(d.namespaces, w)
	}
	return nil
}

// read parses a Namespace. Its JSON is nil if it sets no defaults.
func (w *namespaceWatch) read(o runtime.Object) (name string, r watch.Read) {
	ns := o.(*corev1.Namespace)
	r.JSON = linkerd.NamespaceJSON(ns.Name, ns.Annotations)
	if r.JSON != nil {
		r.Object = w.controller.parse.ParseJSON(r.JSON, w.source)
	}
	return ns.Name, r
}

func (w *namespaceWatch) put(o runtime.Object) {
	if name, r := w.read(o); r.JSON == nil {
		w.drop(name)
	} else if w.known[name] != string(r.JSON) {
		w.known[name] = string(r.JSON)
		w.controller.intake.Put(w.source, r)
	}
}

func (w *namespaceWatch) drop(name string) {
	if w.known[name] != "" {
		delete(w.known, name)
		w.controller.intake.Drop(w.source, policy.Ref{Kind: linkerd.KindNamespace, Namespace: name, Name: name})
	}
}

func (w *namespaceWatch) replace(list []runtime.Object) {
	w.known = map[string]string{}
	var all []watch.Read
	for _, o := range list {
		if name, r := w.read(o); r.JSON != nil {
			w.known[name] = string(r.JSON)
			all = append(all, r)
		}
	}
	w.controller.intake.Replace(w.source, "", all)
	w.controller.intake.ready(w.source)
}

// namespacesHint adds the remedy to a missing permission. Policies wait for it, because a default may close ports.
func namespacesHint(err error) error {
	if !apierrors.IsForbidden(err) {
		return err
	}
	return fmt.Errorf("policies need their default inbound policies, and wait until the server's service account may "+
		"list and watch namespaces (see deploy/kubernetes/linkerd): %w", err)
}

// watchFailures describes a watch that has not listed its objects yet, or has failed for at least minAge.
func watchFailures(w *kube.Watch, source string, minAge time.Duration) []string {
	since, err := w.Failing()
	switch _, listed := w.Lag(time.Now()); {
	case err != nil && (!listed || time.Since(since) >= minAge):
		return []string{fmt.Sprintf("cannot read %s since %s: %.300s", source, text.Time(since), err)}
	case !listed:
		return []string{source + ": not synced yet"}
	}
	return nil
}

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
	"github.com/chancery-project/chancery/policy/parse"
)

// namespaceWatch reads the defaults that one cluster's Namespaces set for Linkerd's policies.
type namespaceWatch struct {
	*kube.Watch
	parser parse.Parser
	intake *Intake
	source string
	known  map[string]string // the JSON of each Namespace with defaults; owned by the watch's callbacks
}

func namespacesOf(cluster string) string { return sourceOf(cluster) + " (namespaces)" }

// openNamespaces prepares a watch of each of the linkerdClusters, without contacting any.
func openNamespaces(clusters []cluster, env Env, parser parse.Parser, in *Intake) (all []*namespaceWatch, _ error) {
	for _, c := range clusters {
		api, err := env.PodWatch.API(c.name, c.kubeconfig)
		if err != nil {
			return nil, fmt.Errorf("linkerd: watching the namespaces of cluster %s: %w", c.name, err)
		}
		w := &namespaceWatch{parser: parser, intake: in, source: namespacesOf(c.name)}
		w.Watch = api.Watch(kube.Namespaces, &kube.Watch{
			Put: w.put, Drop: func(o runtime.Object) { w.drop(o.(*corev1.Namespace).Name) }, Replace: w.replace,
			Hint: namespacesHint, Logger: env.Logger.With("cluster", c.name),
		})
		all = append(all, w)
	}
	return all, nil
}

// read parses a Namespace. Its JSON is nil if it sets no defaults.
func (w *namespaceWatch) read(o runtime.Object) (name string, r watch.Read) {
	ns := o.(*corev1.Namespace)
	r.JSON = linkerd.NamespaceJSON(ns.Name, ns.Annotations)
	if r.JSON != nil {
		r.Object = w.parser.ParseJSON(r.JSON, w.source)
	}
	return ns.Name, r
}

func (w *namespaceWatch) put(o runtime.Object) {
	if name, r := w.read(o); r.JSON == nil {
		w.drop(name)
	} else if w.known[name] != string(r.JSON) {
		w.known[name] = string(r.JSON)
		w.intake.Put(w.source, r)
	}
}

func (w *namespaceWatch) drop(name string) {
	if w.known[name] != "" {
		delete(w.known, name)
		w.intake.Drop(w.source, policy.Ref{Kind: linkerd.KindNamespace, Namespace: name, Name: name})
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
	w.intake.Replace(w.source, "", all)
	w.intake.markSynced(w.source)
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

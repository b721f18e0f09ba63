// Package eviction lists the pods that may have asked for restarts, and evicts them. Package rotate/restarts decides
// which, and when.
package eviction

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/rest"

	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/kube/events"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/kube/reload"
)

// Snapshot is what a replica knows of a cluster's pods. It is immutable.
type Snapshot struct {
	// Err is nil if the snapshot is current. Otherwise it has the last state that was read.
	Err error
	// Pods has at least the live pods of each namespace that has the annotation, or a pod with it. Where the servers
	// may not evict, it may have only the pods with the annotation.
	Pods       []*Pod
	Namespaces map[string]string // the values of their annotations
}

// Pod is a pod that has not finished.
type Pod struct {
	*reload.Profile
	Namespace, Name, UID string
	Created              time.Time
	Deletion             time.Time // when it is to be gone; zero unless it is being deleted
}

// Key returns NAMESPACE/NAME.
func (p *Pod) Key() string { return p.Namespace + "/" + p.Name }

const (
	requestTimeout = 10 * time.Second
	// maxLag is how long a watch may have been closed for a snapshot to count as current.
	maxLag = 5 * time.Second
)

// Cluster reads and evicts the pods of one API server. It is safe for concurrent use.
type Cluster struct {
	pods       *podwatch.Watch
	client     rest.Interface
	namespaces *kube.Watch // nil unless WatchNamespaces was called

	mu     sync.Mutex
	values map[string]string // of the namespaces with the annotation
}

// New returns the cluster of a watch. It sends no request.
func New(pods *podwatch.Watch) *Cluster {
	scheme := runtime.NewScheme()
	metav1.AddToGroupVersion(scheme, corev1.SchemeGroupVersion)
	return &Cluster{pods: pods, client: pods.API().Group(scheme, corev1.SchemeGroupVersion)}
}

// WatchNamespaces adds the namespaces' annotations to the snapshots. The caller runs the watch.
func (k *Cluster) WatchNamespaces(log *slog.Logger) *kube.Watch {
	type namespace struct{ name, value string }
	update := func(replace bool, all ...namespace) {
		k.mu.Lock()
		defer k.mu.Unlock()
		if replace || k.values == nil {
			k.values = map[string]string{}
		}
		for _, n := range all {
			if delete(k.values, n.name); n.value != "" {
				k.values[n.name] = n.value
			}
		}
	}
	k.namespaces = k.pods.API().Watch(kube.Namespaces, kube.Reader[namespace]{
		Parse: func(o runtime.Object) namespace {
			n := o.(*corev1.Namespace)
			return namespace{n.Name, reload.ValueOf(n.Annotations)}
		},
		Put: func(n namespace) { update(false, n) }, Drop: func(n namespace) { update(false, namespace{name: n.name}) },
		Replace: func(all []namespace) { update(true, all...) },
	}.Attach(&kube.Watch{Logger: log}))
	return k.namespaces
}

// Snapshot returns the pods and namespaces as the watches have them.
func (k *Cluster) Snapshot() (s Snapshot) {
	if lag, listed := k.pods.Lag(time.Now()); !listed || lag > maxLag {
		s.Err = errors.New("the watch of pods is not up to date")
	} else if k.namespaces != nil {
		s.Err = k.namespaces.Err()
	}
	k.mu.Lock()
	s.Namespaces = maps.Clone(k.values)
	k.mu.Unlock()
	all := k.pods.All()
	annotated := map[string]bool{}
	for _, p := range all {
		if r := p.Reload(); r != nil && r.Value != "" {
			annotated[p.Namespace] = true
		}
	}
	for _, p := range all {
		if p.Reload() == nil || (!annotated[p.Namespace] && s.Namespaces[p.Namespace] == "") {
			continue
		}
		pod := &Pod{Profile: p.Reload(), Namespace: p.Namespace, Name: p.Name, UID: p.UID, Created: p.Created()}
		if at, deleted := p.Deletion(); deleted {
			pod.Deletion = at
		}
		s.Pods = append(s.Pods, pod)
	}
	return s
}

// Replicas returns how many pods a built-in owner should have, which is 0 if it does not exist.
func (k *Cluster) Replicas(ctx context.Context, namespace string, owner reload.Owner) (int, error) {
	result := k.client.Get().AbsPath("/apis/apps/v1").Namespace(namespace).Resource(strings.ToLower(owner.Kind)+"s").
		Name(owner.Name).SetHeader("Accept", runtime.ContentTypeJSON).Timeout(requestTimeout).Do(ctx)
	if err := result.Error(); apierrors.IsNotFound(err) {
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	var o struct {
		Metadata struct{ DeletionTimestamp string }
		Spec     struct{ Replicas int }
		Status   struct{ DesiredNumberScheduled int } // of a DaemonSet
	}
	data, _ := result.Raw()
	if err := json.Unmarshal(data, &o); err != nil || o.Metadata.DeletionTimestamp != "" {
		return 0, err
	}
	return max(o.Spec.Replicas, o.Status.DesiredNumberScheduled), nil
}

// Evict evicts a pod, unless another one has taken its name. Its errors are the API server's. It does not retry a
// budget's refusal, because the pods may change meanwhile.
func (k *Cluster) Evict(ctx context.Context, p *Pod, dryRun bool) error {
	body, _ := json.Marshal(map[string]any{ // only strings
		"apiVersion": "policy/v1", "kind": "Eviction", "metadata": map[string]string{"name": p.Name},
		"deleteOptions": map[string]any{"preconditions": map[string]string{"uid": p.UID}},
	})
	request := k.client.Post().Namespace(p.Namespace).Resource("pods").Name(p.Name).SubResource("eviction").
		SetHeader("Content-Type", runtime.ContentTypeJSON).Body(body).MaxRetries(0).Timeout(requestTimeout)
	if dryRun {
		request = request.Param("dryRun", metav1.DryRunAll)
	}
	return request.Do(ctx).Error()
}

// Announce creates the Event of a pod's restart.
func (k *Cluster) Announce(ctx context.Context, p *Pod, message string) error {
	return events.Create(ctx, k.pods.API(), events.Notice{
		APIVersion: "v1", Kind: "Pod", Namespace: p.Namespace, Name: p.Name, UID: p.UID, Reason: events.Restarted,
		Message: message,
	})
}

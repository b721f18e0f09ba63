package pods

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/chancery-project/chancery/internal/kube"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/workloads"
)

// Source feeds an Index from one API server.
type Source struct {
	cluster string
	watch   *kube.Watch
}

// NewSource returns a Source, which contacts the API server only in Run. seen is called for each new or changed pod.
func NewSource(x *Index, cluster, kubeconfig string, seen func(*policy.Workload), log *slog.Logger) (*Source, error) {
	cfg, httpClient, err := kube.Client(kubeconfig)
	if err != nil {
		return nil, err
	}
	cfg.ContentType, cfg.AcceptContentTypes = runtime.ContentTypeJSON, runtime.ContentTypeJSON
	scheme, core := runtime.NewScheme(), schema.GroupVersion{Version: "v1"}
	scheme.AddKnownTypeWithName(core.WithKind("Pod"), &pod{})
	scheme.AddKnownTypeWithName(core.WithKind("PodList"), &podList{})
	metav1.AddToGroupVersion(scheme, core)
	client, err := kube.Group(cfg, httpClient, scheme, core)
	if err != nil {
		return nil, err
	}
	return &Source{cluster, &kube.Watch{
		Client: client, Scheme: scheme, Resource: "pods", Fields: "status.phase!=Succeeded,status.phase!=Failed",
		Object: &pod{}, List: func() runtime.Object { return &podList{} }, Logger: log.With("cluster", cluster),
		Put: func(o runtime.Object) {
			if w := o.(*pod).workload; x.Put(cluster, w) {
				seen(w)
			}
		},
		Drop: func(o runtime.Object) { x.Drop(cluster, keyOf(o.(*pod).workload)) },
		Replace: func(list []runtime.Object) {
			all := make([]*policy.Workload, len(list))
			for i, o := range list {
				all[i] = o.(*pod).workload
				seen(all[i])
			}
			x.Replace(cluster, all)
		},
	}}, nil
}

// Run watches until ctx is canceled.
func (s *Source) Run(ctx context.Context) error {
	s.watch.Run(ctx)
	return nil
}

// Trouble describes a watch that has not listed the pods yet, or has failed for at least long. Otherwise it is empty.
func (s *Source) Trouble(long time.Duration) string {
	since, err := s.watch.Failing()
	switch _, listed := s.watch.Lag(time.Now()); {
	case err != nil && (!listed || time.Since(since) >= long):
		return fmt.Sprintf("cannot read pods from cluster %s since %s: %.300s", s.cluster, text.Time(since), err)
	case !listed:
		return fmt.Sprintf("pods of cluster %s: not synced yet", s.cluster)
	}
	return ""
}

// pod is a Pod reduced to its workload, by the code with which commands read manifests.
type pod struct {
	metav1.TypeMeta
	metav1.ObjectMeta
	workload *policy.Workload
}

func (p *pod) UnmarshalJSON(data []byte) error {
	var o struct {
		metav1.TypeMeta
		Metadata metav1.ObjectMeta
		Spec     struct{ ServiceAccountName string }
	}
	if err := json.Unmarshal(data, &o); err != nil {
		return err
	}
	details, err := workloads.DescribePod(data)
	m := &o.Metadata
	p.TypeMeta = o.TypeMeta
	p.ObjectMeta = metav1.ObjectMeta{Namespace: m.Namespace, Name: m.Name, ResourceVersion: m.ResourceVersion}
	if m.Name == "" { // a bookmark, which may mark the end of the initial list
		p.Annotations = m.Annotations
	}
	p.workload = &policy.Workload{
		Namespace: m.Namespace, Name: m.Name, ServiceAccount: o.Spec.ServiceAccountName, Labels: m.Labels,
		Gateway: policy.GatewayOf(m.Labels), Pod: details,
	}
	return err
}

// DeepCopyObject implements runtime.Object. A pod is never changed.
func (p *pod) DeepCopyObject() runtime.Object { return new(*p) }

type podList struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata"`
	Items           []pod `json:"items"`
}

func (l *podList) DeepCopyObject() runtime.Object { return new(*l) }

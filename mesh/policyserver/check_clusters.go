package policyserver

import (
	"context"
	"fmt"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/policy/parse"
)

// clusterLister lists the pods and Services of clusters for `policy check`. The server's watches keep no ports of
// containers, so it asks the API servers for each such call.
type clusterLister struct {
	clusters []clusters.Config // see Env.Clusters
	podWatch podwatch.Shared
	mu       sync.Mutex // held while it lists
}

const (
	// listTimeout leaves time to answer before the command gives up.
	listTimeout = 20 * time.Second
	listPage    = 500
)

// add adds the pods and Services of one cluster or, with "", of all. Half of them would make lints misjudge
// ports, so it adds a note instead if it cannot list a cluster in full.
func (l *clusterLister) add(ctx context.Context, only string, in *CheckInput) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	l.mu.Lock() // viewers must not multiply the load on API servers
	defer l.mu.Unlock()
	for _, c := range l.clusters {
		if only != "" && c.Name != only {
			continue
		}
		before := len(in.Objects)
		if err := l.addCluster(ctx, c.Name, c.Kubeconfig, in); err != nil {
			in.Objects = in.Objects[:before]
			in.Notes = append(in.Notes, fmt.Sprintf("the ports of cluster %s were not checked, because the server "+
				"cannot list its pods and Services (%.300s); add --kubeconfig", c.Name, err))
		}
	}
}

func (l *clusterLister) addCluster(ctx context.Context, name, kubeconfig string, in *CheckInput) error {
	api, err := l.podWatch.API(name, kubeconfig)
	if err != nil {
		return err
	}
	scheme := runtime.NewScheme()
	scheme.AddKnownTypes(corev1.SchemeGroupVersion, &corev1.PodList{}, &corev1.ServiceList{})
	metav1.AddToGroupVersion(scheme, corev1.SchemeGroupVersion)
	client := api.Group(scheme, corev1.SchemeGroupVersion)
	page := func(resource, next string, into runtime.Object) error {
		request := client.Get().Resource(resource).Param("limit", fmt.Sprint(listPage)).Param("continue", next)
		return request.Do(ctx).Into(into)
	}
	for next, first := "", true; first || next != ""; first = false {
		var list corev1.ServiceList
		if err := page("services", next, &list); err != nil {
			return err
		}
		for i := range list.Items {
			in.addService(&list.Items[i])
		}
		next = list.Continue
	}
	for next, count := "", 0; count == 0 || next != ""; count += listPage {
		var list corev1.PodList
		if count >= parse.MaxExportedPods {
			return fmt.Errorf("it has more than %d pods", parse.MaxExportedPods)
		} else if err := page("pods", next, &list); err != nil {
			return err
		}
		for i := range list.Items {
			in.addPod(&list.Items[i])
		}
		next = list.Continue
	}
	return nil
}

package podauth

import (
	"context"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/kube/podwatch"
)

// maxListed bounds the pods of one namespace on one node that we ask for; the kubelet's default is 110 in all.
const maxListed = 1000

// podList is the API server's answer to a list of pods.
type podList struct {
	pods []*pod
	all  bool // false if the list was cut off at maxListed
}

// podLookup asks the API server for the pods that the watch cannot confirm. It limits these requests, which any caller
// can cause. It is safe for concurrent use.
type podLookup struct {
	client *Client
	record func(*corev1.Pod) *pod // converts a pod as the watch would
	gets   calls[*pod]
	lists  calls[podList]
}

func newPodLookup(client *Client, record func(*corev1.Pod) *pod) *podLookup {
	return &podLookup{client, record, newCalls[*pod](maxGets, podTimeout), newCalls[podList](maxLists, podTimeout)}
}

// getPod asks the API server for a pod. Callers that ask for the same one share the answer.
func (k *podLookup) getPod(ctx context.Context, n podName) (*pod, error) {
	p, err := k.gets.shared(ctx, n.namespace+"/"+n.name, func(ctx context.Context) (*pod, error) {
		o, err := k.client.getPod(ctx, n.namespace, n.name)
		if err != nil {
			return nil, err
		}
		return k.record(o), nil
	})
	switch {
	case apierrors.IsNotFound(err):
		return nil, podGone("pod %s/%s not found", n.namespace, n.name)
	case err != nil:
		return nil, deny(codes.Unavailable, csr.ReasonPodUnknown,
			"the pod watch cannot confirm pod %s/%s, and looking it up failed: %v", n.namespace, n.name, err)
	}
	return p, nil
}

// listPods asks the API server for a namespace's pods on a node.
func (k *podLookup) listPods(ctx context.Context, namespace, node string) (podList, error) {
	l, err := k.lists.shared(ctx, namespace+"/"+node, func(ctx context.Context) (podList, error) {
		o := metav1.ListOptions{FieldSelector: podwatch.Live, Limit: maxListed}
		if node != "" {
			o.FieldSelector += ",spec.nodeName=" + node
		}
		l, err := k.client.listPods(ctx, namespace, o)
		if err != nil {
			return podList{}, err
		}
		return k.podsOf(l), nil
	})
	if err != nil {
		return podList{}, deny(codes.Unavailable, csr.ReasonPodUnknown,
			"the pod watch cannot confirm such a pod, and listing the pods of namespace %s on node %q failed: %v",
			namespace, node, err)
	}
	return l, nil
}

func (k *podLookup) podsOf(l *corev1.PodList) podList {
	out := podList{all: l.Continue == ""}
	for i := range l.Items {
		out.pods = append(out.pods, k.record(&l.Items[i]))
	}
	return out
}

package apiserver

import (
	"context"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// NewPod returns a pod of the default namespace that is scheduled on a node.
func NewPod(name, account, node string) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: metav1.NamespaceDefault, Labels: map[string]string{"app": account}},
		Spec: corev1.PodSpec{
			ServiceAccountName: account, NodeName: node, Containers: []corev1.Container{{Name: "app", Image: "app"}},
		},
	}
}

// CreatePod creates a pod, and its service account if necessary.
func (s *Server) CreatePod(ctx context.Context, p *corev1.Pod) (*corev1.Pod, error) {
	account := &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: p.Spec.ServiceAccountName}}
	_, err := s.Client.CoreV1().ServiceAccounts(p.Namespace).Create(ctx, account, metav1.CreateOptions{})
	if err != nil && !apierrors.IsAlreadyExists(err) {
		return nil, err
	}
	return s.Client.CoreV1().Pods(p.Namespace).Create(ctx, p, metav1.CreateOptions{})
}

// PodToken returns a token for the audience chancery that is bound to a pod.
func (s *Server) PodToken(ctx context.Context, p *corev1.Pod) (string, error) {
	return s.RequestToken(ctx, p.Namespace, p.Spec.ServiceAccountName, authenticationv1.TokenRequestSpec{
		Audiences:      []string{"chancery"},
		BoundObjectRef: &authenticationv1.BoundObjectReference{APIVersion: "v1", Kind: "Pod", Name: p.Name, UID: p.UID},
	})
}

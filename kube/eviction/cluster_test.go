//go:build !noclientset

package eviction

import (
	"errors"
	"fmt"
	"log/slog"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/kube/reload"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestEvictionsOnARealAPIServer(t *testing.T) {
	api := apiserver.Start(t, "")
	ctx := t.Context()
	log := slog.New(slog.DiscardHandler)
	core := api.Client.CoreV1()
	create, update := metav1.CreateOptions{}, metav1.UpdateOptions{}

	pod := apiserver.NewPod("web-0", "web", "n")
	pod.Labels = map[string]string{"app": "web"}
	selector := &metav1.LabelSelector{MatchLabels: pod.Labels}
	pkitest.Must(api.Client.AppsV1().StatefulSets("default").Create(ctx, &appsv1.StatefulSet{
		ObjectMeta: metav1.ObjectMeta{Name: "web"}, Spec: appsv1.StatefulSetSpec{
			Replicas: new(int32(3)), Selector: selector,
			Template: corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: pod.Labels}, Spec: pod.Spec},
		},
	}, create))
	pod.OwnerReferences = []metav1.OwnerReference{
		{APIVersion: "apps/v1", Kind: "StatefulSet", Name: "web", UID: "1", Controller: new(true)},
	}
	pod = pkitest.Must(api.CreatePod(ctx, pod))
	pod.Status.Phase = corev1.PodRunning
	pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
	pkitest.Must(core.Pods("default").UpdateStatus(ctx, pod, update))
	namespace := pkitest.Must(core.Namespaces().Get(ctx, "default", metav1.GetOptions{}))
	namespace.Annotations = map[string]string{reload.Annotation: reload.Restart}
	pkitest.Must(core.Namespaces().Update(ctx, namespace, update))

	watch := pkitest.Must(podwatch.Shared(nil).Open("k", api.AdminKubeconfig, log))
	watch.Need(podwatch.Needs{Restarts: true})
	k := New(watch)
	go watch.Run(ctx)
	go k.WatchNamespaces(log).Run(ctx)
	await := func(what string, done func(*Pod) bool) (p *Pod) {
		t.Helper()
		process.Eventually(t, process.Timeout, what, func() error {
			s := k.Snapshot()
			if s.Err != nil || len(s.Pods) != 1 || s.Namespaces["default"] != reload.Restart || !done(s.Pods[0]) {
				return fmt.Errorf("got %+v", s)
			}
			p = s.Pods[0]
			return nil
		})
		return p
	}
	p := await("a ready pod", func(p *Pod) bool { return !p.ReadySince.IsZero() })

	gone := p.Owner
	gone.Name = "gone"
	for owner, want := range map[reload.Owner]int{p.Owner: 3, gone: 0} {
		if got, err := k.Replicas(ctx, "default", owner); got != want || err != nil {
			t.Errorf("%s wants %d pods: %v", owner, got, err)
		}
	}

	budgets := api.Client.PolicyV1().PodDisruptionBudgets("default")
	pkitest.Must(budgets.Create(ctx, &policyv1.PodDisruptionBudget{
		ObjectMeta: metav1.ObjectMeta{Name: "web"}, Spec: policyv1.PodDisruptionBudgetSpec{Selector: selector},
	}, create))
	for _, dryRun := range []bool{true, false} {
		if err := k.Evict(ctx, p, dryRun); !apierrors.IsTooManyRequests(err) {
			t.Errorf("behind a budget: %v", err)
		}
	}
	other := *p
	other.UID = "another"
	if err := errors.Join(budgets.Delete(ctx, "web", metav1.DeleteOptions{}), k.Evict(ctx, p, true)); err != nil {
		t.Fatal(err)
	}
	if err := k.Evict(ctx, &other, false); !apierrors.IsConflict(err) {
		t.Errorf("another pod of that name: %v", err)
	}
	if pkitest.Must(core.Pods("default").Get(ctx, p.Name, metav1.GetOptions{})).DeletionTimestamp != nil {
		t.Fatal("a dry run or a refused eviction has deleted the pod")
	}
	if err := errors.Join(k.Evict(ctx, p, false), k.Announce(ctx, p, "why")); err != nil {
		t.Fatal(err)
	}
	await("the deletion", func(p *Pod) bool { return !p.Deletion.IsZero() })
	events := pkitest.Must(core.Events("default").List(ctx, metav1.ListOptions{FieldSelector: "reason=Restarted"})).Items
	if len(events) != 1 || events[0].Type != corev1.EventTypeNormal || events[0].InvolvedObject.UID != pod.UID {
		t.Errorf("got the Events %+v", events)
	}
}

package kube

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	codes "google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	runtime "k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/kube"
)

type accountName struct{ namespace, name string }

// accountWatch indexes the UIDs of a cluster's ServiceAccounts.
type accountWatch struct {
	client *Client
	pods   *podWatch
	watch  *kube.Watch
	gets   calls[string]

	forbidden atomic.Bool // the last list was refused

	mu   sync.RWMutex
	uids map[accountName]string
}

func newAccountWatch(client *Client, pods *podWatch, log *slog.Logger) *accountWatch {
	w := &accountWatch{
		client: client, pods: pods, gets: newCalls[string](maxGets, podTimeout), uids: map[accountName]string{},
	}
	w.watch = &kube.Watch{
		Client: client.core, Scheme: client.scheme, Resource: "serviceaccounts", Logger: log,
		Object: &corev1.ServiceAccount{}, List: func() runtime.Object { return &corev1.ServiceAccountList{} },
		Trim: func(o runtime.Object) runtime.Object {
			a := o.(*corev1.ServiceAccount)
			return &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Namespace: a.Namespace, Name: a.Name, UID: a.UID, DeletionTimestamp: a.DeletionTimestamp}}
		},
		Put: func(o runtime.Object) { w.update(o, false) }, Drop: func(o runtime.Object) { w.update(o, true) },
		Replace: func(all []runtime.Object) {
			w.forbidden.Store(false)
			w.mu.Lock()
			clear(w.uids) // until they are back, check asks the API server
			w.mu.Unlock()
			for _, o := range all {
				w.update(o, false)
			}
		},
		Hint: func(err error) error {
			if !apierrors.IsForbidden(err) {
				return err
			}
			w.forbidden.Store(true)
			return fmt.Errorf("%w; tokens of deleted ServiceAccounts are accepted until the server may get, list and watch serviceaccounts", err)
		},
	}
	return w
}

func (w *accountWatch) update(o runtime.Object, deleted bool) {
	a := o.(*corev1.ServiceAccount)
	w.mu.Lock()
	defer w.mu.Unlock()
	if name := (accountName{a.Namespace, a.Name}); deleted || a.DeletionTimestamp != nil {
		delete(w.uids, name)
	} else {
		w.uids[name] = string(a.UID)
	}
}

// check returns a denial if a ServiceAccount was deleted, or if uid is set and the account was created again.
// It passes without RBAC permission, so that an upgrade with an older role keeps issuing. w may be nil.
func (w *accountWatch) check(ctx context.Context, namespace, name, uid string) error {
	if w == nil {
		return nil
	}
	if w.forbidden.Load() {
		return nil
	}
	err := w.lookUp(ctx, namespace, name, uid)
	if errors.Is(err, errAccountsForbidden) {
		return nil
	}
	return err
}

var errAccountsForbidden = deny(codes.Unavailable, csr.ReasonPodUnknown,
	"cannot look up the ServiceAccount: the server needs permission to get, list and watch serviceaccounts")

// lookUp is check without the exception for missing permission. It asks the API server unless the index has the account
// and is current, or is the best there is during an outage.
func (w *accountWatch) lookUp(ctx context.Context, namespace, name, uid string) error {
	matches := func(have string) bool { return have != "" && (uid == "" || uid == have) }
	w.mu.RLock()
	have := w.uids[accountName{namespace, name}]
	w.mu.RUnlock()
	now := time.Now()
	lag, listed := w.watch.Lag(now)
	known := listed && lag < w.pods.maxOutage && matches(have)
	if _, outage := w.pods.outage(now); known && (lag < maxBroken || outage) {
		return nil
	}
	have, err := w.gets.shared(ctx, namespace+"/"+name, func(ctx context.Context) (string, error) {
		var a corev1.ServiceAccount
		err := w.client.core.Get().Namespace(namespace).Resource("serviceaccounts").Name(name).Do(ctx).Into(&a)
		if apierrors.IsNotFound(err) ||
			(a.DeletionTimestamp != nil && time.Since(a.DeletionTimestamp.Time) > deletionLeeway) {
			return "", nil
		}
		return string(a.UID), err
	})
	switch {
	case matches(have):
		return nil
	case apierrors.IsForbidden(err):
		return errAccountsForbidden
	case err != nil && known: // the pod watch has yet to notice the outage
		return nil
	case err != nil:
		return deny(codes.Unavailable, csr.ReasonPodUnknown, "cannot look up ServiceAccount %s/%s: %v", namespace, name, err)
	}
	return deny(codes.Unauthenticated, csr.ReasonAccountGone, "ServiceAccount %s/%s was deleted", namespace, name)
}

var _ csr.UnboundCluster = (*Cluster)(nil)

// AccountAlive implements csr.UnboundCluster. The ServiceAccount is all that ties a VM to the cluster, so a server
// that may not read it refuses the renewal.
func (c *Cluster) AccountAlive(ctx context.Context, namespace, account, uid string) error {
	switch {
	case !c.unbound:
		return deny(codes.Unauthenticated, csr.ReasonTokenNoPod,
			"the SVID is not bound to a pod, and cluster %s does not have allowUnboundTokens", c.name)
	case c.accounts == nil:
		return nil
	}
	return c.accounts.lookUp(ctx, namespace, account, uid)
}

package podauth

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	codes "google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	runtime "k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/kube"
)

type accountName struct{ namespace, name string }

// accountWatch indexes the UIDs of a cluster's ServiceAccounts.
type accountWatch struct {
	client *Client
	pods   *PodIndex
	watch  *kube.Watch
	gets   calls[string] // direct lookups, each of which returns a UID

	mu   sync.RWMutex
	uids map[accountName]string
}

func newAccountWatch(client *Client, pods *PodIndex, log *slog.Logger) *accountWatch {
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
			w.mu.Lock()
			clear(w.uids) // until they are back, checkExists asks the API server
			w.mu.Unlock()
			for _, o := range all {
				w.update(o, false)
			}
		},
		Hint: func(err error) error {
			if !apierrors.IsForbidden(err) {
				return err
			}
			return fmt.Errorf("%w; %s", err, accountsPermission)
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

const accountsPermission = "the server needs permission to get, list and watch serviceaccounts"

// checkExists returns a denial if a ServiceAccount was deleted, if uid is set and the account now has another UID, or
// if that cannot be determined. The index answers if it has the account, and its watch is synced or the API server is
// down. Otherwise checkExists asks the API server.
func (w *accountWatch) checkExists(ctx context.Context, namespace, name, uid string) error {
	matches := func(foundUID string) bool { return foundUID != "" && (uid == "" || uid == foundUID) }
	w.mu.RLock()
	foundUID := w.uids[accountName{namespace, name}]
	w.mu.RUnlock()
	now := time.Now()
	lag, listed := w.watch.Lag(now)
	known := listed && lag < w.pods.maxOutage && matches(foundUID)
	if _, outage := w.pods.outage(now); known && (lag < maxBroken || outage) {
		return nil
	}
	foundUID, err := w.gets.shared(ctx, namespace+"/"+name, func(ctx context.Context) (string, error) {
		var a corev1.ServiceAccount
		err := w.client.core.Get().Namespace(namespace).Resource("serviceaccounts").Name(name).Do(ctx).Into(&a)
		if apierrors.IsNotFound(err) ||
			(a.DeletionTimestamp != nil && time.Since(a.DeletionTimestamp.Time) > deletionLeeway) {
			return "", nil
		}
		return string(a.UID), err
	})
	switch {
	case matches(foundUID):
		return nil
	case apierrors.IsForbidden(err):
		return deny(codes.Unavailable, csr.ReasonPodUnknown, "cannot look up the ServiceAccount: %s", accountsPermission)
	case err != nil && known: // the pod watch has yet to notice the outage
		return nil
	case err != nil:
		return deny(codes.Unavailable, csr.ReasonPodUnknown, "cannot look up ServiceAccount %s/%s: %v", namespace, name, err)
	}
	return deny(codes.Unauthenticated, csr.ReasonAccountGone, "ServiceAccount %s/%s was deleted", namespace, name)
}

// deleted reports whether the watch is up to date, and lacks a ServiceAccount.
func (w *accountWatch) deleted(namespace, name string) bool {
	if !isCurrent(w.watch.Lag(time.Now())) {
		return false
	}
	w.mu.RLock()
	defer w.mu.RUnlock()
	return w.uids[accountName{namespace, name}] == ""
}

package bootstrap

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/chancery-project/chancery/kube/names"
)

// checkNoEarlierCA returns an error if the cluster has a trace of an earlier CA, such as a server's volume, published
// roots or a backup. A CA whose state was lost must be restored, not silently replaced with a new one.
func (k *cluster) checkNoEarlierCA(ctx context.Context, c Config) error {
	for _, o := range names.Traces(c.Namespace, c.BackupNamespace) {
		found, err := k.get(ctx, o.Resource, o.Namespace, o.Name, nil)
		if o.Resource == "secrets" && apierrors.IsForbidden(err) { // a chart without backups
			continue
		}
		if found && o.Resource == "persistentvolumeclaims" {
			found, err = k.mayBeUsed(ctx, o)
		}
		if err != nil {
			return err
		}
		if found {
			return fmt.Errorf("namespace %s holds no CA, but %s %s/%s shows that there was one; restore it with the "+
				"value restoreFrom (docs/operate/recovery.md) or remove the rest of the old CA "+
				"(docs/install/helm.md)",
				c.State.Namespace, o.Resource, o.Namespace, o.Name)
		}
	}
	return nil
}

// mayBeUsed reports whether a server may have run with a PersistentVolumeClaim. If the chart is applied without Helm,
// the StatefulSet creates its claims while Prepare starts, so a claim alone is no trace. It counts as unused if it is
// no older than the state's namespace, and no server has left a status record there. If a claim was restored with an
// old volume, Init finds the high-water mark and still creates no root.
func (k *cluster) mayBeUsed(ctx context.Context, o names.Trace) (bool, error) {
	namespace := new(corev1.Namespace)
	claim := new(corev1.PersistentVolumeClaim)
	records := new(corev1.Secret)
	found, err := k.get(ctx, "namespaces", "", k.config.Namespace, namespace)
	if apierrors.IsForbidden(err) { // Helm's hook, which runs before the StatefulSet is created
		return true, nil
	}
	if !found {
		return true, err
	}
	if _, err := k.get(ctx, o.Resource, o.Namespace, o.Name, claim); err != nil {
		return true, err
	}
	_, err = k.get(ctx, "secrets", k.config.Namespace, k.config.Name+"-notes", records)
	return claim.CreationTimestamp.Before(&namespace.CreationTimestamp) || len(records.Data) > 0, err
}

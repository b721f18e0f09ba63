package publish

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

// hint adds the missing permissions to an error.
func (m *configMaps) hint(err error) error {
	if apierrors.IsForbidden(err) && !apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause) {
		return fmt.Errorf(
			"%w; the service account needs permission to list and watch namespaces, and to list, watch, create "+
				"and patch configmaps %s, as in deploy/kubernetes/publishing/rbac.yaml",
			err, strings.Join(slices.Sorted(maps.Keys(m.p.config.ConfigMaps)), " and "))
	}
	return err
}

// refusedByNamespace reports whether a write failed for a reason of its namespace, such as a quota, an admission policy
// or a platform that reserves it. Success elsewhere shows that our permissions are not the cause. Caller holds mu.
func (m *configMaps) refusedByNamespace(at objectKey, err error) bool {
	_, confined := m.p.config.Only[at.name]
	refused := apierrors.IsForbidden(err) || apierrors.IsInvalid(err) || apierrors.IsBadRequest(err)
	return m.writable[at.name] && !confined && refused
}

// withoutReaders reports whether a namespace refuses a ConfigMap that it never had. No pod can have stale roots from
// it, so a rotation need not wait. Caller holds mu.
func (m *configMaps) withoutReaders(at objectKey, o *object) bool {
	return !o.existed && m.refusedByNamespace(at, o.err)
}

// explain adds the remedy to the error of a write. Caller holds mu.
func (m *configMaps) explain(at objectKey, err error) error {
	if !m.selects(at) && m.p.essential[at] {
		return errExcluded
	}
	if m.refusedByNamespace(at, err) && m.p.essential[at] {
		return fmt.Errorf("%w; other namespaces accept it: allow it in %s", err, at.namespace)
	}
	if m.refusedByNamespace(at, err) {
		return fmt.Errorf("%w; other namespaces accept it: allow it in %s, or exclude that namespace with "+
			"publishing.configMaps.namespaceSelector", err, at.namespace)
	}
	return m.hint(err)
}

//go:build !noclientset

package publish

import (
	"crypto/x509"
	"errors"
	"strings"
	"testing"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/chancery-project/chancery/test/process"
)

// A namespace that refuses ConfigMaps, as kube-system does on GKE Autopilot, holds a rotation only if it has one.
func TestNamespaceRefusesConfigMaps(t *testing.T) {
	t.Parallel()
	one := newRoot("one")
	two := newRoot("two")
	w := newWriterFixture(t, server(t), []*x509.Certificate{one})
	w.denyReservedNamespaces()
	open := w.namespace(true)
	reserved := w.namespace(false)
	w.reserve(reserved)
	w.addLabel(reserved, "mesh")

	w.has(open, w.names[0], "root-cert.pem", pemOf(one))
	w.failing(reserved+"/", "other namespaces accept it", "namespaceSelector")
	w.set(2, one, two)
	w.has(open, w.names[0], "root-cert.pem", pemOf(one, two))
	w.published()

	w.reserve(open)
	w.set(3, two)
	w.failing(open + "/")
	if left := strings.Join(w.publisher.Unpublished(), "; "); !strings.Contains(left, open+"/") || strings.Contains(left, reserved+"/") {
		t.Errorf("a rotation waits for %q, want only %s", left, open)
	}
}

func (w *writerFixture) addLabel(ns, key string) {
	patch := `{"metadata": {"labels": {"` + key + `": "` + w.label + `"}}}`
	must(w.Client.CoreV1().Namespaces().Patch(w.t.Context(), ns, types.MergePatchType, []byte(patch), metav1.PatchOptions{}))
}

// denyReservedNamespaces installs the admission policy on which reserve relies.
func (w *writerFixture) denyReservedNamespaces() {
	api := w.Client.AdmissionregistrationV1()
	meta := metav1.ObjectMeta{Name: w.label}
	must(api.ValidatingAdmissionPolicies().Create(w.t.Context(), &admissionv1.ValidatingAdmissionPolicy{
		ObjectMeta: meta,
		Spec: admissionv1.ValidatingAdmissionPolicySpec{
			MatchConstraints: &admissionv1.MatchResources{
				NamespaceSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"reserved": w.label}},
				ResourceRules: []admissionv1.NamedRuleWithOperations{{RuleWithOperations: admissionv1.RuleWithOperations{
					Operations: []admissionv1.OperationType{admissionv1.Create, admissionv1.Update},
					Rule:       admissionv1.Rule{APIGroups: []string{""}, APIVersions: []string{"v1"}, Resources: []string{"configmaps"}},
				}}},
			},
			Validations: []admissionv1.Validation{{Expression: "false", Reason: new(metav1.StatusReasonForbidden)}},
		},
	}, metav1.CreateOptions{}))
	must(api.ValidatingAdmissionPolicyBindings().Create(w.t.Context(), &admissionv1.ValidatingAdmissionPolicyBinding{
		ObjectMeta: meta,
		Spec: admissionv1.ValidatingAdmissionPolicyBindingSpec{
			PolicyName: w.label, ValidationActions: []admissionv1.ValidationAction{admissionv1.Deny},
		},
	}, metav1.CreateOptions{}))
}

// reserve returns once the namespace refuses ConfigMaps.
func (w *writerFixture) reserve(ns string) {
	w.addLabel(ns, "reserved")
	process.Eventually(w.t, process.Timeout, ns+" refuses ConfigMaps", func() error {
		_, err := w.Client.CoreV1().ConfigMaps(ns).Create(w.t.Context(),
			&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "probe"}}, metav1.CreateOptions{DryRun: []string{"All"}})
		if err == nil || !strings.Contains(err.Error(), "ValidatingAdmissionPolicy") {
			return errors.Join(errAgain, err)
		}
		return nil
	})
}

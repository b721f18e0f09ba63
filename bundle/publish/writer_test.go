//go:build !noclientset

package publish

import (
	"crypto/x509"
	"encoding/json"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	applycorev1 "k8s.io/client-go/applyconfigurations/core/v1"

	"github.com/chancery-project/chancery/kube/names"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// TestPublish checks that the roots are published in each format, to selected namespaces only, and that new namespaces
// and new roots are picked up. Edited or deleted objects are restored, and other managers' fields are preserved.
func TestPublish(t *testing.T) {
	t.Parallel()
	one := newRoot("one")
	two := newRoot("two")
	w := newWriterFixture(t, server(t), []*x509.Certificate{one})
	in := w.namespace(true)
	out := w.namespace(false)
	w.has(in, w.names[0], "root-cert.pem", pemOf(one))
	own := w.has(in, w.names[1], "roots.pem", pemOf(one))
	if b, err := spiffebundle.Parse(td, []byte(own.Data["bundle.json"])); err != nil || len(b.Roots) != 1 || !b.Roots[0].Equal(one) || b.Sequence != 1 {
		t.Errorf("bundle.json: %+v, %v", b, err)
	}
	w.trusts(Live, pemOf(one))
	if b := w.trusts(Canary, pemOf(one)); b.Spec.SignerName != w.signer || b.Labels[VersionLabel] != Canary {
		t.Errorf("the canary is of %s with labels %v", b.Spec.SignerName, b.Labels)
	}
	w.published()
	process.Eventually(t, process.Timeout, "there is no trouble", w.publisher.Err)
	if _, err := w.configMap(out, w.names[0]); err == nil {
		t.Error("a namespace that is not selected has one")
	}

	// Another manager adds its own key, label and annotation.
	patch := []byte(`{"metadata": {"labels": {"istio.io/config": "true"}, "annotations": {"team": "infra"}}, "data": {"other.pem": "theirs"}}`)
	maps := w.Client.CoreV1().ConfigMaps(in)
	must(maps.Patch(t.Context(), w.names[0], types.MergePatchType, patch, metav1.PatchOptions{FieldManager: "somebody"}))
	w.set(2, one, two)
	c := w.has(in, w.names[0], "root-cert.pem", pemOf(one, two))
	w.has(in, w.names[1], "roots.pem", pemOf(one, two))
	w.trusts(Live, pemOf(one, two))
	if c.Data["other.pem"] != "theirs" || c.Labels["istio.io/config"] != "true" || c.Annotations["team"] != "infra" {
		t.Errorf("what is of others is %v, %v, %v", c.Data["other.pem"], c.Labels, c.Annotations)
	}

	// Edited, emptied and deleted objects are restored.
	must(maps.Patch(t.Context(), w.names[0], types.MergePatchType, []byte(`{"data": {"root-cert.pem": "mine"}}`), metav1.PatchOptions{FieldManager: "kubectl-edit"}))
	w.has(in, w.names[0], "root-cert.pem", pemOf(one, two))
	must(maps.Patch(t.Context(), w.names[1], types.MergePatchType, []byte(`{"data": null}`), metav1.PatchOptions{FieldManager: "kubectl-edit"}))
	w.has(in, w.names[1], "roots.pem", pemOf(one, two))
	for _, name := range w.names {
		if err := maps.Delete(t.Context(), name, metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	w.has(in, w.names[0], "root-cert.pem", pemOf(one, two))
	w.has(in, w.names[1], "roots.pem", pemOf(one, two))
	bundles := w.Client.CertificatesV1().ClusterTrustBundles()
	for _, version := range []string{Live, Canary} {
		name := BundleName(w.signer, version)
		change, _ := json.Marshal(map[string]any{"spec": map[string]any{"trustBundle": pemOf(newRoot("wrong"))}})
		must(bundles.Patch(t.Context(), name, types.MergePatchType, change, metav1.PatchOptions{FieldManager: "kubectl-edit"}))
		w.trusts(version, pemOf(one, two))
		if err := bundles.Delete(t.Context(), name, metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
		w.trusts(version, pemOf(one, two))
	}

	// A newly selected namespace gets the roots. A deselected one keeps its ConfigMaps, which are no longer updated.
	label := func(ns, value string) {
		t.Helper()
		change, _ := json.Marshal(map[string]any{"metadata": map[string]any{"labels": map[string]any{"mesh": value}}})
		must(w.Client.CoreV1().Namespaces().Patch(t.Context(), ns, types.MergePatchType, change, metav1.PatchOptions{}))
	}
	label(out, w.label)
	w.has(out, w.names[0], "root-cert.pem", pemOf(one, two))
	label(in, "none")
	w.set(3, two)
	w.has(out, w.names[0], "root-cert.pem", pemOf(two))
	w.has(in, w.names[0], "root-cert.pem", pemOf(one, two))
	w.published()
}

// TestCanaryThenLive checks that the canary bundle gets new roots a full lead time before the live bundle, even if
// leadership changes in between.
func TestCanaryThenLive(t *testing.T) {
	t.Parallel()
	one := newRoot("one")
	two := newRoot("two")
	const lead = 8 * time.Second
	s := server(t)
	w := newWriterFixture(t, s, []*x509.Certificate{one}, func(_ *writerFixture, c *WriterConfig) {
		c.Lead = lead
		c.ConfigMaps = nil
	})
	w.trusts(Live, pemOf(one))
	w.trusts(Canary, pemOf(one))
	w.published()
	w.set(2, one, two)
	canary := w.trusts(Canary, pemOf(one, two))
	if live := must(w.Client.CertificatesV1().ClusterTrustBundles().Get(t.Context(), BundleName(w.signer, Live), metav1.GetOptions{})); live.Spec.TrustBundle != pemOf(one) {
		t.Error("the live one has the new roots with the canary")
	}
	if len(w.publisher.Unpublished()) == 0 {
		t.Error("a rotation would go on, though most do not have the new roots")
	}
	since := must(time.Parse(time.RFC3339, canary.Annotations[SinceAnnotation]))
	w.isLeader.Store(false)
	process.Eventually(t, process.Timeout, "it lets go", func() error {
		if b, _ := w.publisher.parts(); b != nil {
			return errAgain
		}
		return nil
	})
	w.isLeader.Store(true)
	w.trusts(Live, pemOf(one, two))
	if now := time.Now(); now.Before(since.Add(lead)) {
		t.Errorf("the live one has the new roots at %s, the canary since %s", now, since)
	}
	if again := w.trusts(Canary, pemOf(one, two)); again.Annotations[SinceAnnotation] != canary.Annotations[SinceAnnotation] {
		t.Error("the successor began anew")
	}
	w.published()
}

// TestD24OwnRootsOnly checks that the roots of both trust domains in a migration are published together as PEM, while
// the SPIFFE bundle has only one trust domain's roots.
func TestD24OwnRootsOnly(t *testing.T) {
	t.Parallel()
	one := newRoot("one")
	two := newRoot("two")
	w := newWriterFixture(t, server(t), []*x509.Certificate{one})
	ns := w.namespace(true)
	w.has(ns, w.names[0], "root-cert.pem", pemOf(one))
	other := must(trust.ParseDomain("new.example"))
	migrationBundles := must(must(trust.NewBundle(td, 2, []*x509.Certificate{one})).WithMigrationBundles(must(trust.NewBundle(other, 2, []*x509.Certificate{two}))))
	w.bundle.Store(migrationBundles)
	both := string(trust.EncodeCertificates(one, two))
	w.has(ns, w.names[0], "root-cert.pem", both)
	own := w.has(ns, w.names[1], "roots.pem", both)
	if b, err := spiffebundle.Parse(td, []byte(own.Data["bundle.json"])); err != nil || len(b.Roots) != 1 || !b.Roots[0].Equal(one) {
		t.Errorf("bundle.json: %+v, %v", b, err)
	}
	w.trusts(Live, both)
	w.bundle.Store(must(trust.NewBundle(td, 3, nil))) // an empty bundle must not replace the published roots
	w.failing("has no roots")
	w.has(ns, w.names[0], "root-cert.pem", both)
}

// TestNobodyFights checks that a ConfigMap that another manager owned first is left alone and reported, and that the
// publisher restores its own ConfigMaps until another manager has overwritten them repeatedly.
func TestNobodyFights(t *testing.T) {
	t.Parallel()
	one := newRoot("one")
	w := newWriterFixture(t, server(t), []*x509.Certificate{one})
	ns := w.namespace(false)
	maps := w.Client.CoreV1().ConfigMaps(ns)
	theirs := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: w.names[0]}, Data: map[string]string{"root-cert.pem": "istiod's"}}
	must(maps.Create(t.Context(), theirs, metav1.CreateOptions{FieldManager: "pilot-discovery"}))
	change, _ := json.Marshal(map[string]any{"metadata": map[string]any{"labels": map[string]any{"mesh": w.label}}})
	must(w.Client.CoreV1().Namespaces().Patch(t.Context(), ns, types.MergePatchType, change, metav1.PatchOptions{}))
	w.has(ns, w.names[1], "roots.pem", pemOf(one))
	w.failing(ns+"/"+w.names[0], "left to another manager", "pilot-discovery manages it")
	w.has(ns, w.names[0], "root-cert.pem", "istiod's")
	w.published() // a rotation does not wait for another manager's ConfigMap

	for range mostHeals {
		must(maps.Patch(t.Context(), w.names[1], types.MergePatchType, []byte(`{"data": {"roots.pem": "other"}}`), metav1.PatchOptions{FieldManager: "other-plane"}))
		w.has(ns, w.names[1], "roots.pem", pemOf(one))
	}
	must(maps.Patch(t.Context(), w.names[1], types.MergePatchType, []byte(`{"data": {"roots.pem": "other"}}`), metav1.PatchOptions{FieldManager: "other-plane"}))
	w.failing("other-plane overwrote it 3 times")
	w.has(ns, w.names[1], "roots.pem", "other")
	w.published()

	// Once the other manager's ConfigMap is deleted, the publisher creates its own.
	if err := maps.Delete(t.Context(), w.names[0], metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	w.has(ns, w.names[0], "root-cert.pem", pemOf(one))
}

// TestForce checks that with WriterConfig.Force, the publisher takes over another manager's ConfigMap and preserves its
// other keys.
func TestForce(t *testing.T) {
	t.Parallel()
	one := newRoot("one")
	w := newWriterFixture(t, server(t), []*x509.Certificate{one}, func(_ *writerFixture, c *WriterConfig) { c.Force = true })
	ns := w.namespace(false)
	theirs := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: w.names[0]}, Data: map[string]string{"root-cert.pem": "istiod's", "more": "theirs"}}
	must(w.Client.CoreV1().ConfigMaps(ns).Create(t.Context(), theirs, metav1.CreateOptions{FieldManager: "pilot-discovery"}))
	change, _ := json.Marshal(map[string]any{"metadata": map[string]any{"labels": map[string]any{"mesh": w.label}}})
	must(w.Client.CoreV1().Namespaces().Patch(t.Context(), ns, types.MergePatchType, change, metav1.PatchOptions{}))
	if c := w.has(ns, w.names[0], "root-cert.pem", pemOf(one)); c.Data["more"] != "theirs" {
		t.Error("what was theirs is gone")
	}
}

// TestConflictOverLinkerdsRoots checks that the remedy does not ask for another name or namespace, which Linkerd fixes.
func TestConflictOverLinkerdsRoots(t *testing.T) {
	t.Parallel()
	one := newRoot("one")
	for force, state := range map[bool]string{false: "trust-manager manages it", true: "trust-manager overwrote it"} {
		w := newWriterFixture(t, server(t), []*x509.Certificate{one}, func(w *writerFixture, c *WriterConfig) {
			w.names[0] = names.LinkerdConfigMap
			c.ConfigMaps = map[string][]Key{w.names[0]: {{names.LinkerdKey, func(c Contents) string { return c.Roots }}}}
			c.Force = force
		})
		ns := w.namespace(false)
		overwrite := func() {
			theirs := applycorev1.ConfigMap(w.names[0], ns).WithData(map[string]string{names.LinkerdKey: "theirs"})
			must(w.Client.CoreV1().ConfigMaps(ns).Apply(t.Context(), theirs,
				metav1.ApplyOptions{FieldManager: "trust-manager", Force: true}))
		}
		overwrite()
		change, _ := json.Marshal(map[string]any{"metadata": map[string]any{"labels": map[string]any{"mesh": w.label}}})
		must(w.Client.CoreV1().Namespaces().Patch(t.Context(), ns, types.MergePatchType, change, metav1.PatchOptions{}))
		for i := 0; force && i < mostHeals; i++ {
			w.has(ns, w.names[0], names.LinkerdKey, pemOf(one))
			overwrite()
		}
		w.failing(state, "kubectl delete bundle linkerd-identity-trust-roots --cascade=orphan", "publishing.linkerd off")
	}
}

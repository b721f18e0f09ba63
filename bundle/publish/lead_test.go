//go:build !noclientset

package publish

import (
	"crypto/x509"
	"encoding/json"
	"sync/atomic"
	"testing"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/chancery-project/chancery/test/process"
)

// TestListedAnew checks that an existing ClusterTrustBundle never appears missing during a relist, such as after an API
// server outage. A missing live bundle would be recreated with the new roots before the canary period is over.
func TestListedAnew(t *testing.T) {
	t.Parallel()
	b := newBundles(&Writer{config: WriterConfig{Signer: "chancery.dev/workload", Manager: "chancery-cluster.local"}})
	one := &certificatesv1.ClusterTrustBundle{Spec: certificatesv1.ClusterTrustBundleSpec{TrustBundle: "one"}}
	w := b.watch(Live)
	w.Put(one)
	var over atomic.Bool
	done := make(chan int)
	go func() {
		missing := 0
		for !over.Load() {
			b.mu.Lock()
			if b.get(Live).Roots != "one" {
				missing++
			}
			b.mu.Unlock()
		}
		done <- missing
	}()
	for range 100_000 {
		w.Replace([]runtime.Object{one})
	}
	over.Store(true)
	if missing := <-done; missing > 0 {
		t.Errorf("it was missing %d times", missing)
	}
	w.Replace(nil)
	if b.get(Live).Roots != "" {
		t.Error("what is gone is still there")
	}
}

// TestEditsDuringTheLead checks that manual edits to the live and canary bundles are repaired during the canary period.
func TestEditsDuringTheLead(t *testing.T) {
	t.Parallel()
	one := newRoot("one")
	two := newRoot("two")
	w := newWriterFixture(t, server(t), []*x509.Certificate{one}, func(_ *writerFixture, c *WriterConfig) {
		c.Lead = time.Hour
		c.ConfigMaps = nil
	})
	w.trusts(Live, pemOf(one))
	w.trusts(Canary, pemOf(one))
	edit := func(version string, change map[string]any) {
		t.Helper()
		data := must(json.Marshal(change))
		must(w.Client.CertificatesV1().ClusterTrustBundles().Patch(t.Context(), BundleName(w.signer, version), types.MergePatchType, data, metav1.PatchOptions{FieldManager: "kubectl-edit"}))
	}
	edit(Canary, map[string]any{"metadata": map[string]any{"annotations": map[string]any{SinceAnnotation: "some time ago"}}})
	process.Eventually(t, process.Timeout, "it is said anew since when the canary has its roots", func() error {
		_, err := time.Parse(time.RFC3339, w.trusts(Canary, pemOf(one)).Annotations[SinceAnnotation])
		return err
	})
	w.set(2, one, two)
	w.trusts(Canary, pemOf(one, two))
	w.trusts(Live, pemOf(one))
	edit(Live, map[string]any{"spec": map[string]any{"trustBundle": pemOf(newRoot("wrong"))}})
	w.trusts(Live, pemOf(one, two))
	w.published()
}

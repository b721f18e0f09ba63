//go:build !noclientset

package publish

import (
	"crypto/x509"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/test/process"
)

// renamed stops w, and publishes the same objects under another manager.
func (w *writerFixture) renamed(manager string, lead time.Duration, roots ...*x509.Certificate) *writerFixture {
	w.stop()
	return newWriterFixture(w.t, w.Server, roots, func(next *writerFixture, c *WriterConfig) {
		*c = w.publisher.config
		c.Authority = next
		c.Metrics = next.registry
		c.View = nil
		c.Manager = manager
		c.Lead = lead
		next.signer = w.signer
		next.names = w.names
		next.prepare = func(p *Writer) {
			p.isFormer = func(name string, _ map[string]string) bool { return strings.HasPrefix(name, "chancery-") }
		}
	})
}

// Replicas with different trust domains lead in turn. Fields that their managers share are no contest.
func TestFormerManagers(t *testing.T) {
	t.Parallel()
	const key = "roots.pem.pin"
	var pin atomic.Value
	pin.Store("0123")
	root := newRoot("one")
	w := newWriterFixture(t, server(t), []*x509.Certificate{root}, func(w *writerFixture, c *WriterConfig) {
		c.Pin = changingPin{&pin}
		c.ConfigMaps[w.names[1]] = append(c.ConfigMaps[w.names[1]],
			Key{key, func(c Contents) string { return c.Pin }})
	})
	ns := w.namespace(true)
	current := func() {
		t.Helper()
		w.has(ns, w.names[0], "root-cert.pem", pemOf(root))
		w.has(ns, w.names[1], "roots.pem", pemOf(root))
		w.trusts(Canary, pemOf(root))
		w.trusts(Live, pemOf(root))
	}
	current()
	for _, manager := range []string{"chancery-b", "chancery-cluster.local", "chancery-c"} {
		root = newRoot(manager)
		w = w.renamed(manager, 0, root)
		current()
	}
	for i := range uint64(mostHeals + 1) {
		root = newRoot("next")
		w.set(2+i, root)
		current()
	}
	pin.Store("")
	w.has(ns, w.names[1], key, "")
	process.Eventually(t, process.Timeout, "nothing fails", w.publisher.Err)

	w = w.renamed("chancery-d", time.Hour, newRoot("last"))
	process.Eventually(t, process.Timeout, "the live bundle is taken over, and waits for the canary", func() error {
		isNew := func(e metav1.ManagedFieldsEntry) bool { return e.Manager == "chancery-d" }
		if !slices.ContainsFunc(w.trusts(Live, pemOf(root)).ManagedFields, isNew) {
			return errAgain
		}
		return nil
	})
}

func TestIstioObjectsOfAFormerManager(t *testing.T) {
	t.Parallel()
	x := newIstioFixture(t, newSigningRoot("first"), func(*istioFixture) {})
	leaf := x.certificate(nil)
	x.stop()
	second := newSigningRoot("second")
	x.issuer.Store(second)
	w := x.renamed("chancery-b", 0, second.Certificate)
	w.has(x.apps, istioRoots, istioRootsKey, pemOf(second.Certificate))
	x.certificate(leaf)
	x.await("nothing fails", w.publisher.Err)
}

func TestOnlyEssentialCopiesOfOthersHoldARotation(t *testing.T) {
	t.Parallel()
	root := newRoot("one")
	stale := pemOf(newRoot("stale"))
	var agents, excluded, tenant, immutable string
	w := newWriterFixture(t, server(t), []*x509.Certificate{root}, func(w *writerFixture, c *WriterConfig) {
		create := func(selected bool, key string) string {
			ns := w.namespace(selected)
			must(w.Client.CoreV1().ConfigMaps(ns).Create(t.Context(), &corev1.ConfigMap{
				ObjectMeta: metav1.ObjectMeta{Name: w.names[1]}, Data: map[string]string{key: stale},
				Immutable: new(key == "other"),
			}, metav1.CreateOptions{FieldManager: "somebody"}))
			return ns
		}
		agents = create(true, "roots.pem")
		excluded = create(false, "roots.pem")
		tenant = create(true, "roots.pem")
		immutable = create(true, "other")
		withoutCopy := w.namespace(false)
		w.namespace(true)
		w.prepare = func(p *Writer) {
			for _, ns := range []string{agents, excluded, withoutCopy} {
				p.SetEssential(ns, w.names[1])
			}
		}
	})
	holds := "/" + w.names[1] + "), which holds the gate readers"
	passes := "/" + w.names[1] + "), which does not hold"
	w.failing(agents+holds, "delete the ConfigMap", excluded+holds, "excludes its namespace", tenant+passes,
		immutable+passes)
	for _, ns := range []string{agents, excluded} {
		if late := strings.Join(w.publisher.Unpublished(), "; "); !strings.Contains(late, ns+"/"+w.names[1]) {
			t.Errorf("a rotation waits for %q, but not for %s", late, ns)
		}
		// Its own manager may supply the root, in any form.
		c := w.has(ns, w.names[1], "roots.pem", stale)
		c.Data["roots.pem"] += pemOf(root)
		must(w.Client.CoreV1().ConfigMaps(ns).Update(t.Context(), c, metav1.UpdateOptions{FieldManager: "somebody"}))
	}
	w.published()
	w.has(tenant, w.names[1], "roots.pem", stale)
}

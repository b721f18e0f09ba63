//go:build !noclientset

package publish

import (
	"crypto/x509"
	"slices"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

func withCAKey(w *writerFixture, c *WriterConfig) {
	c.Signer = ""
	c.ConfigMaps[w.names[1]] = append(c.ConfigMaps[w.names[1]], Key{caKey, Contents.copyOfRoots})
}

// Release 0.9.0 is this writer without the key. The releases lead in turn, as in a rolling upgrade and a rollback.
func TestCAKeyIsNeverStale(t *testing.T) {
	t.Parallel()
	for name, manager := range map[string]string{"same domain": "chancery-cluster.local", "migrated": "chancery-b"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			root := newRoot("one")
			w := newWriterFixture(t, server(t), []*x509.Certificate{root}, withCAKey)
			ns := w.namespace(true)
			own := w.names[1]
			keys := w.publisher.config.ConfigMaps[own]
			lead := func(keys []Key) {
				w.stop()
				w.publisher.config.ConfigMaps[own] = keys
				w = w.renamed(manager, 0, root)
				w.published()
			}
			w.has(ns, own, caKey, pemOf(root))
			lead(keys)
			process.Eventually(t, process.Timeout, "only the present manager has the key", func() error {
				all := must(w.configMap(ns, own)).ManagedFields
				for _, e := range all {
					if manages(all, e.Manager, "f:data\x00f:"+caKey) != (e.Manager == manager) {
						return errAgain
					}
				}
				return nil
			})

			before := w.has(ns, own, caKey, pemOf(root)).ResourceVersion
			lead(keys[:len(keys)-1])
			if w.has(ns, own, caKey, pemOf(root)).ResourceVersion != before {
				t.Error("the previous release has rewritten a current ConfigMap")
			}
			root = newRoot("two")
			w.set(2, root)
			if stale, present := w.has(ns, own, "roots.pem", pemOf(root)).Data[caKey]; present {
				t.Errorf("beside the new roots, %s still is %.40q", caKey, stale)
			}
			lead(keys)
			w.has(ns, own, caKey, pemOf(root))
			process.Eventually(t, process.Timeout, "nothing fails", w.publisher.Err)
		})
	}
}

func TestCAKeyYieldsToTheSizeLimit(t *testing.T) {
	t.Parallel()
	roots := []*x509.Certificate{newRoot("one")}
	w := newWriterFixture(t, server(t), roots, withCAKey)
	ns := w.namespace(true)
	w.has(ns, w.names[1], caKey, pemOf(roots...))
	large := slices.Clone(roots)
	for len(pemOf(large...)) < 380<<10 { // two copies fit into 1 MiB, and three do not
		large = append(large, newRoot(string(slices.Repeat([]byte("a"), 8<<10))))
	}
	w.set(2, large...)
	if _, present := w.has(ns, w.names[1], "roots.pem", pemOf(large...)).Data[caKey]; present {
		t.Errorf("%s is present", caKey)
	}
	w.set(3, roots...)
	w.has(ns, w.names[1], caKey, pemOf(roots...))
}

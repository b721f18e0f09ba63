//go:build !noclientset

package publish

import (
	"crypto/x509"
	"sync/atomic"
	"testing"
)

// An empty pin file would make agents refuse every server, so the key must be absent while there is no pin.
func TestPinIsPublishedOnlyWhileThereIsOne(t *testing.T) {
	t.Parallel()
	const key = "roots.pem.pin"
	var pin atomic.Value
	pin.Store("")
	root := newRoot("one")
	w := newWriterFixture(t, server(t), []*x509.Certificate{root}, func(w *writerFixture, c *WriterConfig) {
		c.Pin = changingPin{&pin}
		c.ConfigMaps[w.names[1]] = append(c.ConfigMaps[w.names[1]],
			Key{key, func(c Contents) string { return c.Pin }})
	})
	ns := w.namespace(true)
	w.has(ns, w.names[1], "roots.pem", pemOf(root))
	for _, want := range []string{"", "0123", ""} {
		pin.Store(want)
		if _, present := w.has(ns, w.names[1], key, want).Data[key]; present != (want != "") {
			t.Errorf("with the pin %q, the key is present: %t", want, present)
		}
	}
}

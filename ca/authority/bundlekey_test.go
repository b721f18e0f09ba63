package authority

import (
	"crypto/x509"
	"testing"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/trust"
)

// TestD6EveryInitMakesABundleKey checks that every kind of Init creates a bundle key, and never in the key store: an
// attacker with access to that store must not be able to give agents other roots.
func TestD6EveryInitMakesABundleKey(t *testing.T) {
	_, root := parentCA(t)
	stores := stores(t)
	for name, change := range map[string]func(t *testing.T, c *Config){
		"sealed":    func(*testing.T, *Config) {},
		"key store": func(_ *testing.T, c *Config) { c.Keys = stores["files"] },
		"offline":   func(_ *testing.T, c *Config) { c.Roots = []*x509.Certificate{root} },
		"parented": func(_ *testing.T, c *Config) {
			c.Roots = []*x509.Certificate{root}
			c.Parented = true
			c.Keys = stores["memory"]
		},
		"plugged": func(t *testing.T, c *Config) {
			dir := t.TempDir()
			made := newCA(t, *c)
			writePlugged(t, dir, made, made.Root)
			c.Plugged = &Plugged{Dir: dir, Layout: plugged.CACerts}
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := setup(t, t.TempDir())
			change(t, &c)
			if _, err := Init(t.Context(), c, "test"); err != nil {
				t.Fatal(err)
			}
			data, version, err := c.Store.Load(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			doc, err := document.Decode(data, version, c.Sealer)
			if err != nil {
				t.Fatal(err)
			}
			key := doc.State(c.Domain).BundleKey
			if key == nil {
				t.Fatal("there is none")
			}
			signer, err := document.OpenBundleKey(key, c.Domain, c.Sealer)
			if err != nil {
				t.Fatal(err)
			}
			if err := signer.Sign([]byte("roots")).Verify(key.Public); err != nil {
				t.Error(err)
			}
			for ref := range doc.KeyRefs() {
				kept, err := c.Keys.Open(t.Context(), ref)
				if err != nil {
					t.Fatal(err)
				}
				if trust.SameKey(kept.Public(), signer.Public()) {
					t.Errorf("it lies in the key store, as %s", ref)
				}
			}
			if want := map[string]int{"key store": 2}[name]; len(doc.KeyRefs()) != want {
				t.Errorf("%d keys in the key store, want %d", len(doc.KeyRefs()), want)
			}
		})
	}
}

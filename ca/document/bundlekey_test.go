package document

import (
	"bytes"
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/trust"
)

var bundlekeyTd = must(trust.ParseDomain("cluster.local"))

// TestD6BundleKey checks that the bundle key is created once, is stored sealed, survives an import, and opens only with
// the matching trust domain, sealing key and public key.
func TestD6BundleKey(t *testing.T) {
	sealer := must(keys.CreateSealer(filepath.Join(t.TempDir(), "key")))
	d := New()
	if !must(MakeBundleKey(d, bundlekeyTd, sealer)) || must(MakeBundleKey(d, bundlekeyTd, sealer)) {
		t.Fatal("it was not made once")
	}
	key := d.State(bundlekeyTd).BundleKey
	d = must(Decode(must(d.Encode(sealer)), d.Version, sealer))
	signer, err := OpenBundleKey(d.State(bundlekeyTd).BundleKey, bundlekeyTd, sealer)
	if err != nil {
		t.Fatal(err)
	}
	if err := signer.Sign([]byte("roots")).Verify(key.Public); err != nil || !bytes.Equal(signer.Public(), key.Public) {
		t.Error(err)
	}
	if raw := must(json.Marshal(d)); bytes.Contains(raw, []byte("PRIVATE KEY")) {
		t.Error("it lies in the clear")
	}
	other := must(trust.ParseDomain("other.local"))
	if _, err := OpenBundleKey(key, other, sealer); err == nil || !strings.Contains(err.Error(), "of other.local") {
		t.Errorf("in another trust domain: %v", err)
	}
	if _, err := OpenBundleKey(key, bundlekeyTd, must(keys.CreateSealer(filepath.Join(t.TempDir(), "key")))); err == nil || !strings.Contains(err.Error(), "wrong sealing key") {
		t.Errorf("with another sealing key: %v", err)
	}
	second := New()
	if !must(MakeBundleKey(second, bundlekeyTd, sealer)) {
		t.Fatal("not made")
	}
	mixed := *key
	mixed.Public = second.State(bundlekeyTd).BundleKey.Public
	if _, err := OpenBundleKey(&mixed, bundlekeyTd, sealer); err == nil {
		t.Error("a sealed key passes for that of another public key")
	}
	if again := must(d.Reissue(900)); !bytes.Equal(again.State(bundlekeyTd).BundleKey.Public, key.Public) {
		t.Error("an import changes the key that agents have pinned")
	}
	d.State(bundlekeyTd).BundleKey = &BundleKey{}
	if _, err := OpenBundleKey(d.State(bundlekeyTd).BundleKey, bundlekeyTd, sealer); err == nil {
		t.Error("an empty key opens")
	}
}

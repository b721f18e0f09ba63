package portforward

import (
	"crypto/ecdsa"
	"crypto/x509"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/csr/satoken/tokentest"
)

func FuzzParse(f *testing.F) {
	for _, seed := range []string{
		Scheme, Scheme + "ns/pod-0?context=a%26b&kubeconfig=/a/b", Scheme + "/../x", Scheme + "?other=1",
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, address string) {
		a, err := Parse(address)
		if err != nil {
			return
		}
		if again, err := Parse(a.String()); err != nil || again != a || strings.ContainsAny(a.Namespace+a.Pod, "/%") {
			t.Errorf("%+v is read again as %+v, %v", a, again, err)
		}
	})
}

// A cached session is used only for the user that it names.
func FuzzCache(f *testing.F) {
	der, err := x509.MarshalECPrivateKey(tokentest.Keys()["p256"].(*ecdsa.PrivateKey))
	if err != nil {
		f.Fatal(err)
	}
	for _, user := range []string{"alice", "bob"} {
		seed, _ := json.Marshal(cachedSession{User: user, Name: "session", Key: der})
		f.Add(seed)
	}
	c := cache{path: filepath.Join(f.TempDir(), "session"), user: "alice"}
	f.Fuzz(func(t *testing.T, data []byte) {
		if err := os.WriteFile(c.path, data, 0o600); err != nil {
			t.Fatal(err)
		}
		var s cachedSession
		if key, name, _ := c.load(); key != nil && (json.Unmarshal(data, &s) != nil || s.User != c.user || s.Name != name) {
			t.Errorf("loaded the session %q of %q", name, s.User)
		}
	})
}

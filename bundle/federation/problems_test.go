package federation

import (
	"strings"
	"testing"

	"github.com/chancery-project/chancery/trust/spiffebundle"
)

func TestBundleWithoutAUsableKeyIsReported(t *testing.T) {
	w := newWorld(t).serve()
	a := w.server("a", w.federated())
	for _, c := range []struct {
		bundle   string
		reported bool
	}{
		{`{"spiffe_sequence": 1, "keys": [{"kty": "RSA", "kid": "k", "use": "sig", "e": "AQAB", "n": "AQAB"}]}`, true},
		{`{"spiffe_sequence": 2, "keys": []}`, false},
		{string(w.json()), false},
	} {
		r := a.peers.Load().relation[partner].Relationship
		must(a.take(t.Context(), r, must(spiffebundle.Parse(partner, []byte(c.bundle))), false))
		all := a.Problems()
		if reported := len(all) == 1 && strings.Contains(all[0].GetText(), "no usable key"); reported != c.reported {
			t.Errorf("%s: %v", c.bundle, all)
		}
	}
}

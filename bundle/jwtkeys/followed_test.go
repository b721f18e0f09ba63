package jwtkeys

import (
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

func TestAKeyWaitsUntilSPIREHasIt(t *testing.T) {
	bubble(t, func(t *testing.T, f *fleet) {
		a := f.add("a", &Config{})
		f.after(0)
		first := a.signsWith()
		jwk := must(publicJWK(&currentState(a.c.env.Authority).JWTKeys[0]))
		jwk.KeyID = "SPIRE"
		jwk.Use = spiffebundle.UseJWT
		follow := func(ours map[string]time.Time) {
			a.change(t, func(d *document.Document) {
				followed := &document.Followed{Ours: ours}
				followed.JWTKeys = append(followed.JWTKeys, must(jwk.MarshalJSON()))
				d.Follow(td, followed)
			})
		}
		follow(nil)
		next := a.rotate(t)
		f.after(0)
		f.after(time.Hour)
		if a.signsWith() != first || !strings.Contains(a.c.Status().GetStalled(), "spire share") {
			t.Fatalf("SPIRE lacks the next key: %v", a.c.Status())
		}
		if keys := sentKeys(t, a)[td.String()]; len(keys) != 3 {
			t.Errorf("agents have the keys %q", keys)
		}
		follow(map[string]time.Time{next: time.Now()})
		if f.after(time.Second); a.signsWith() != first {
			t.Error("the key signs before SPIRE's agents can have it")
		}
		if f.after(time.Minute); a.signsWith() != next {
			t.Errorf("SPIRE has the next key: %v", a.c.Status())
		}
	})
}

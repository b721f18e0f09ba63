package document

import (
	"testing"
	"time"

	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestLastExpiryOfADeadReplica(t *testing.T) {
	const day = 24 * time.Hour
	domain := must(trust.ParseDomain("td"))
	d := New()
	add := func(name string, created time.Time) {
		root := pkitest.New(t, name, nil)
		issuer := pkitest.New(t, name+" issuer", root)
		for _, err := range []error{
			d.Add(domain, KindRoot, Key{}, nil, root.Cert), d.Add(domain, KindIssuer, Key{}, nil, issuer.Cert),
		} {
			if err != nil {
				t.Fatal(err)
			}
		}
		all := d.Of(domain).Authorities
		all[len(all)-2].Created = created
		all[len(all)-1].Created = created
	}
	// It is declared dead in the second in which the CA was created, and in which its root is replaced.
	declared := time.Now().Add(-30 * day).Truncate(time.Second)
	dead := &d.Logs[0]
	dead.DeclaredDead = &declared
	add("old", declared)
	add("new", declared)
	expect := func(when string, maxTTL time.Duration, want time.Time) {
		t.Helper()
		if got := d.LastExpiry(domain, dead, maxTTL); !got.Equal(want) {
			t.Errorf("%s: %v, want %v", when, got, want)
		}
	}
	expect("with short SVIDs, its own certificate lasts longest", time.Hour, declared.Add(day+lastSignature))
	expect("with a profile that is newer than the document", 3*day, declared.Add(3*day+lastSignature))

	dead.SetMaxTTL(5*day, declared)
	expect("with a lifetime in its entry", day, declared.Add(5*day+lastSignature))
	dead.SetMaxTTL(day, declared.Add(-day))
	expect("after its profile was shortened", day, declared.Add(4*day+lastSignature))
	d.Of(domain).DropRoot(d.Of(domain).Authorities[0].ID)
	expect("after its root has left", day, time.Time{})
}

package document

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

var now = time.Date(2026, 11, 30, 12, 0, 0, 0, time.UTC)

func federatedDomain(t testing.TB, name string) trust.Domain {
	t.Helper()
	td, err := trust.ParseDomain(name)
	if err != nil {
		t.Fatal(err)
	}
	return td
}

// root returns a root certificate whose common name is size bytes long.
func root(t testing.TB, size int) *x509.Certificate {
	t.Helper()
	key := pkitest.NewKey()
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: strings.Repeat("r", size)}, NotBefore: now, NotAfter: now.Add(time.Hour), IsCA: true,
		BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	return pkitest.Sign(template, template, key.Public(), key)
}

// numbered returns a bundle with a sequence number, or without one if n is negative.
func numbered(t testing.TB, n int, roots ...*x509.Certificate) *spiffebundle.Bundle {
	b := &spiffebundle.Bundle{Domain: federatedDomain(t, "b.example"), Roots: roots}
	if n >= 0 {
		b.Sequence = uint64(n)
		b.HasSequence = true
	}
	return b
}

// TestSequenceNeverGoesBack checks each pair of a stored and an incoming bundle.
func TestSequenceNeverGoesBack(t *testing.T) {
	one := root(t, 1)
	two := root(t, 1)
	for _, c := range []struct {
		name              string
		have, come        *spiffebundle.Bundle
		changed, older    bool
		unordered, isKept bool // isKept: the replaced bundle is kept as Previous
	}{
		{name: "the first", come: numbered(t, 7, one), changed: true},
		{name: "the first, without a number", come: numbered(t, -1, one), changed: true},
		{name: "the same", have: numbered(t, 7, one), come: numbered(t, 7, one)},
		{name: "the same without a number", have: numbered(t, -1, one), come: numbered(t, -1, one)},
		{name: "newer", have: numbered(t, 7, one), come: numbered(t, 8, two), changed: true, isKept: true},
		{name: "newer by number alone", have: numbered(t, 7, one), come: numbered(t, 8, one), changed: true},
		{name: "newer and empty", have: numbered(t, 7, one), come: numbered(t, 8), changed: true, isKept: true},
		{name: "older", have: numbered(t, 7, one), come: numbered(t, 6, two), older: true},
		{name: "older with the same content", have: numbered(t, 7, one), come: numbered(t, 6, one), older: true},
		{name: "the number is gone", have: numbered(t, 7, one), come: numbered(t, -1, two), older: true},
		{name: "number 0 is gone", have: numbered(t, 0, one), come: numbered(t, -1, one), changed: true},
		{name: "a number came", have: numbered(t, -1, one), come: numbered(t, 1, one), changed: true},
		{name: "other content, same number", have: numbered(t, 7, one), come: numbered(t, 7, two), changed: true, unordered: true, isKept: true},
		{name: "other content, no numbers", have: numbered(t, -1, one), come: numbered(t, -1, two), changed: true, unordered: true, isKept: true},
	} {
		var all FederatedDomains
		if c.have != nil {
			var err error
			if all, _, err = StoreFederated(nil, c.have, "unix:root", false, now); err != nil {
				t.Fatal(err)
			}
		}
		before := maps.Clone(all)
		v, err := CheckFederated(all, c.come)
		if errors.Is(err, ErrOlderBundle) != c.older || (err == nil && v.Change != c.changed) || v.Unordered != c.unordered {
			t.Errorf("%s: judged %+v, %v", c.name, v, err)
		}
		next, changed, err := StoreFederated(all, c.come, "https://b.example/", false, now.Add(time.Hour))
		if changed != c.changed || errors.Is(err, ErrOlderBundle) != c.older || (err != nil && !c.older) {
			t.Errorf("%s: changed %v, %v", c.name, changed, err)
		}
		if !maps.Equal(all, before) {
			t.Errorf("%s: what was there before is not as it was", c.name)
		}
		if !changed {
			if !maps.Equal(next, all) {
				t.Errorf("%s: changed all the same", c.name)
			}
			continue
		}
		got := next["b.example"]
		if b, err := ReadFederatedBundle(next, c.come.Domain); err != nil || !b.Same(c.come) || b.Sequence != c.come.Sequence || b.HasSequence != c.come.HasSequence {
			t.Errorf("%s: reads as %+v, %v", c.name, b, err)
		}
		if got.Actor != "https://b.example/" || !got.Fetched() || !got.Since.Equal(now.Add(time.Hour)) || (got.Previous != nil) != c.isKept {
			t.Errorf("%s: %+v", c.name, got)
		}
	}
}

// TestOlderOnAnAdminsRequest checks that an admin can force an older bundle to be stored, and that later bundles are
// compared with it.
func TestOlderOnAnAdminsRequest(t *testing.T) {
	one := root(t, 1)
	two := root(t, 1)
	all, _, err := StoreFederated(nil, numbered(t, 7, one), "https://b.example/", false, now)
	if err != nil {
		t.Fatal(err)
	}
	next, changed, err := StoreFederated(all, numbered(t, 3, two), "unix:root", true, now)
	if err != nil || !changed || next["b.example"].Fetched() {
		t.Fatalf("%v, %v", changed, err)
	}
	if next, _, err = StoreFederated(next, numbered(t, 4, one), "https://b.example/", false, now); err != nil {
		// 4 is newer than the forced 3
		t.Error(err)
	}
	if _, same, err := StoreFederated(next, numbered(t, 4, one), "unix:root", true, now); err != nil || same {
		t.Errorf("the same again: %v, %v", same, err)
	}
}

// TestPreviousAreOtherRoots checks that Previous keeps the last bundle with different roots when only the sequence
// number changes.
func TestPreviousAreOtherRoots(t *testing.T) {
	one := root(t, 1)
	two := root(t, 1)
	var all FederatedDomains
	for n, r := range []*x509.Certificate{one, two, two, two} {
		var err error
		if all, _, err = StoreFederated(all, numbered(t, n, r), "unix:root", false, now); err != nil {
			t.Fatal(err)
		}
	}
	b, err := spiffebundle.Parse(federatedDomain(t, "b.example"), all["b.example"].Previous)
	if err != nil || !b.Same(numbered(t, 0, one)) {
		t.Errorf("%+v, %v", b, err)
	}
}

// TestStoredBundleThatCannotBeRead checks that only an admin can replace an unreadable stored bundle, because its
// sequence number is unknown.
func TestStoredBundleThatCannotBeRead(t *testing.T) {
	all := FederatedDomains{"b.example": {Bundle: []byte("{"), Actor: "https://b.example/"}}
	come := numbered(t, 1, root(t, 1))
	if _, changed, err := StoreFederated(all, come, "https://b.example/", false, now); err == nil || changed || !strings.Contains(err.Error(), "trust import b.example FILE --older") {
		t.Errorf("%v, %v", changed, err)
	}
	next, changed, err := StoreFederated(all, come, "unix:root", true, now)
	if err != nil || !changed || next["b.example"].Previous != nil {
		t.Errorf("%v, %v, %+v", changed, err, next["b.example"])
	}
}

func TestForget(t *testing.T) {
	all, _, err := StoreFederated(nil, numbered(t, 1, root(t, 1)), "unix:root", false, now)
	if err != nil {
		t.Fatal(err)
	}
	if next, was := ForgetFederated(all, federatedDomain(t, "c.example")); was || len(next) != 1 {
		t.Error("forgets what is not there")
	}
	if next, was := ForgetFederated(all, federatedDomain(t, "b.example")); !was || next != nil || len(all) != 1 {
		t.Errorf("%v, %v", next, was)
	}
	if b, err := ReadFederatedBundle(nil, federatedDomain(t, "b.example")); b != nil || err != nil {
		t.Errorf("%v, %v", b, err)
	}
}

// TestBounds checks that StoreFederated limits the size of each bundle, their total size, and the number of trust
// domains.
func TestBounds(t *testing.T) {
	big := []*x509.Certificate{}
	for range 40 {
		big = append(big, root(t, 1900)) // about 5.5 kB in JSON: 220 kB in all
	}
	of := func(name string, n uint64, roots []*x509.Certificate) *spiffebundle.Bundle {
		return &spiffebundle.Bundle{Domain: federatedDomain(t, name), Roots: roots, Sequence: n, HasSequence: true}
	}
	if _, _, err := StoreFederated(nil, of("b.example", 1, append(big, big[0], root(t, 5000), root(t, 5000), root(t, 5000), root(t, 5000), root(t, 5000), root(t, 5000))), "x", false, now); err == nil || !strings.Contains(err.Error(), "the limit is 262144 per trust domain") {
		t.Errorf("one large bundle: %v", err)
	}
	var all FederatedDomains
	var err error
	for i := range 4 {
		if all, _, err = StoreFederated(all, of(fmt.Sprintf("d%d.example", i), 1, big), "x", false, now); err != nil {
			t.Fatal(err)
		}
	}
	if _, _, err := StoreFederated(all, of("e.example", 1, big), "x", false, now); err == nil || !strings.Contains(err.Error(), "the limit is 1048576") {
		t.Errorf("a fifth large bundle: %v", err)
	}
	all, changed, err := StoreFederated(all, of("d0.example", 2, big[1:]), "x", false, now)
	if err != nil || !changed || all["d0.example"].Previous != nil {
		t.Errorf("without room for the bundle before: %v, %v", changed, err)
	}
	all = nil
	for i := range MaxDomains {
		if all, _, err = StoreFederated(all, of(fmt.Sprintf("d%d.example", i), 1, nil), "x", false, now); err != nil {
			t.Fatal(err)
		}
	}
	if _, _, err := StoreFederated(all, of("e.example", 1, nil), "x", false, now); err == nil || !strings.Contains(err.Error(), "the limit is 100") {
		t.Errorf("one domain too many: %v", err)
	}
	if _, _, err := StoreFederated(all, of("d0.example", 2, nil), "x", false, now); err != nil {
		t.Errorf("a change of one that is there: %v", err)
	}
}

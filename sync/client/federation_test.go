package client

import (
	"crypto/ed25519"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/durable/durabletest"
	"github.com/chancery-project/chancery/trust"
)

// pinned returns a PinnedTrust that has pinned key, for a CA that has migrated from old.test to new.test.
func pinned(key ed25519.PrivateKey) *PinnedTrust {
	a := OpenPinnedTrust(PinnedTrustConfig{Domain: must(trust.ParseDomain("old.test"))})
	b := &chanceryv1.Bundle{TrustDomain: "new.test", Generation: 1, Roots: [][]byte{newRoot("own").Raw}, Kin: []*chanceryv1.DomainRoots{{TrustDomain: "old.test"}}}
	s := trust.SignBundle(key, must(proto.Marshal(b)))
	must(a.Take(nil, &chanceryv1.SignedBundle{Bundle: s.Bundle, Signature: s.Signature, Key: s.Key}))
	return a
}

func federatedBundle(td string, sequence uint64, roots ...*x509.Certificate) *chanceryv1.ForeignBundle {
	b := &chanceryv1.ForeignBundle{TrustDomain: td, Sequence: sequence}
	for _, r := range roots {
		b.Roots = append(b.Roots, r.Raw)
	}
	return b
}

func signFederation(key ed25519.PrivateKey, own string, version uint64, bundles ...*chanceryv1.ForeignBundle) *chanceryv1.SignedFederation {
	s := trust.SignFederation(key, must(proto.Marshal(&chanceryv1.Federation{TrustDomain: own, Version: version, Bundles: bundles})))
	return &chanceryv1.SignedFederation{Federation: s.Federation, Signature: s.Signature, Key: s.Key}
}

func (d *Federation) text() string {
	all, _, _ := d.Current()
	var out []string
	for _, b := range all {
		out = append(out, fmt.Sprintf("%s/%d/%d", b.Domain(), b.Generation(), len(b.Roots())))
	}
	return strings.Join(out, " ")
}

// TestD6UpdatesOfFederatedDomains checks that federated bundles are accepted only if they are well formed and signed
// by the pinned key, that they survive a restart, and that they never revert to an older version.
func TestD6UpdatesOfFederatedDomains(t *testing.T) {
	key := newKey()
	c := FederationConfig{File: filepath.Join(t.TempDir(), "federation"), Anchor: pinned(key)}
	d := OpenFederation(c)
	a := newRoot("a")
	b := newRoot("b")
	take := func(m *chanceryv1.SignedFederation, want string) {
		t.Helper()
		_, _, before := d.Current()
		was := d.text()
		if err := d.Take(m); err != nil {
			t.Errorf("refused: %v", err)
		}
		if d.text() != want {
			t.Errorf("known is %q; want %q", d.text(), want)
		}
		select {
		case <-before:
			if was == want {
				t.Error("nothing is new, and everybody is woken")
			}
		default:
			if was != want {
				t.Error("nobody is woken")
			}
		}
	}
	refused := func(m *chanceryv1.SignedFederation, want string) (older bool) {
		t.Helper()
		was := d.text()
		err := d.Take(m)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v; want %q", err, want)
		}
		if d.text() != was {
			t.Errorf("what was refused is known: %s", d.text())
		}
		_, older = errors.AsType[*trust.Older](err)
		return older
	}
	take(signFederation(key, "new.test", 5, federatedBundle("a.test", 1, a), federatedBundle("b.test", 9)), "a.test/1/1 b.test/9/0")
	take(signFederation(key, "new.test", 5, federatedBundle("a.test", 1, a), federatedBundle("b.test", 9)), "a.test/1/1 b.test/9/0")
	take(signFederation(key, "new.test", 3, federatedBundle("a.test", 1, a), federatedBundle("b.test", 9)), "a.test/1/1 b.test/9/0") // the same bundles at an older version
	take(signFederation(key, "old.test", 4, federatedBundle("a.test", 1, a), federatedBundle("b.test", 9)), "a.test/1/1 b.test/9/0") // and from before the migration finished
	if !refused(signFederation(key, "new.test", 4, federatedBundle("a.test", 1, a)), "version 5 was already seen") {
		t.Error("a server that is behind is a liar")
	}
	if refused(signFederation(key, "new.test", 5, federatedBundle("a.test", 1, a)), "two different sets of federated bundles of version 5") {
		t.Error("two words of one version are nothing")
	}
	for want, m := range map[string]*chanceryv1.SignedFederation{
		"the pinned key is":                     signFederation(newKey(), "new.test", 9, federatedBundle("a.test", 2, b)),
		"not one of this agent's trust domains": signFederation(key, "other.test", 9),
		"trust domain is empty":                 signFederation(key, "", 9),
		"a.test follows b.test":                 signFederation(key, "new.test", 9, federatedBundle("b.test", 1, b), federatedBundle("a.test", 1, a)),
		"b.test follows b.test":                 signFederation(key, "new.test", 9, federatedBundle("b.test", 1, b), federatedBundle("b.test", 1, a)),
		"occurs twice":                          signFederation(key, "new.test", 9, federatedBundle("a.test", 1, a, a)),
		"has the character 'A'":                 signFederation(key, "new.test", 9, federatedBundle("A.test", 1, a)),
		"roots of a.test: x509":                 signFederation(key, "new.test", 9, &chanceryv1.ForeignBundle{TrustDomain: "a.test", Roots: [][]byte{{1}}}),
		"101 trust domains; the limit is 100":   signFederation(key, "new.test", 9, make([]*chanceryv1.ForeignBundle, 101)...),
		"payload is empty":                      {},
	} {
		refused(m, want)
	}
	take(signFederation(key, "new.test", 6, federatedBundle("a.test", 2, a, b)), "a.test/2/2")
	d = OpenFederation(c) // the same after a restart
	if d.text() != "a.test/2/2" {
		t.Errorf("after a restart known is %q", d.text())
	}
	refused(signFederation(key, "new.test", 5, federatedBundle("a.test", 1, a)), "version 6 was already seen")
	take(signFederation(key, "new.test", 7), "") // all federation was removed
	if d = OpenFederation(c); d.text() != "" {
		t.Errorf("after a restart known is %q", d.text())
	}

	var log strings.Builder
	c.Anchor = pinned(newKey())
	c.Logger = slog.New(slog.NewTextHandler(&log, nil))
	if d = OpenFederation(c); d.current != nil || !strings.Contains(log.String(), "cannot load the cached") {
		t.Errorf("what another key has signed counts; the log has %s", &log)
	}
	c.Anchor = OpenPinnedTrust(PinnedTrustConfig{Domain: must(trust.ParseDomain("old.test"))})
	if err := OpenFederation(FederationConfig{Anchor: c.Anchor}).Take(signFederation(key, "new.test", 8)); err == nil || !strings.Contains(err.Error(), "no pinned bundle key") {
		t.Errorf("without a pinned key: %v", err)
	}
}

// TestFaultsOfTheFederationFile injects a fault at each step of writing the cache file. The file must hold the old or
// the new bundles, the new ones must be in effect, and the next update must repair the file.
func TestFaultsOfTheFederationFile(t *testing.T) {
	key := newKey()
	kept := pinned(key)
	first := signFederation(key, "new.test", 1)
	second := signFederation(key, "new.test", 2, federatedBundle("a.test", 1, newRoot("a")))
	in := func(dir string) *Federation {
		return OpenFederation(FederationConfig{File: filepath.Join(dir, "federation"), Anchor: kept})
	}
	one := func(n int, mode durabletest.Mode) int {
		dir := t.TempDir()
		d := in(dir)
		if err := d.Take(first); err != nil {
			t.Fatal(err)
		}
		w := durabletest.Watch(t, dir)
		w.FailAt(n, mode)
		if err := d.Take(second); err != nil || d.text() != "a.test/1/1" {
			t.Errorf("%s: %v, in memory it is %q", w.Failed(), err, d.text())
		}
		if left := in(w.Copy()); left.current == nil || (left.current.version != 1 && left.current.version != 2) {
			t.Errorf("%s: the file has %v", w.Failed(), left.current)
		}
		if !w.Dead() {
			if err := d.Take(second); err != nil { // every update repeats the message
				t.Error(err)
			}
			if left := in(w.Copy()); left.text() != "a.test/1/1" {
				t.Errorf("%s: it is not mended", w.Failed())
			}
		}
		return w.Steps()
	}
	total := one(-1, "")
	for n := range total {
		for _, mode := range durabletest.Modes {
			one(n, mode)
		}
	}
}

func FuzzFederationParse(f *testing.F) {
	key := newKey()
	kept := pinned(key)
	dir := f.TempDir()
	d := OpenFederation(FederationConfig{File: filepath.Join(dir, "federation"), Anchor: kept})
	if err := d.Take(signFederation(key, "new.test", 1, federatedBundle("a.test", 1, newRoot("a")))); err != nil {
		f.Fatal(err)
	}
	f.Add(must(os.ReadFile(filepath.Join(dir, "federation"))))
	f.Add([]byte(`{"format":1}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		d := &Federation{config: FederationConfig{Anchor: kept}}
		if d.parse(data) == nil && (d.current == nil || d.signed.Verify(kept.Key()) != nil) {
			t.Errorf("%q is taken", data)
		}
	})
}

// FuzzFederation checks that a correctly signed, arbitrary payload is either rejected or yields bundles with sorted,
// distinct trust domains.
func FuzzFederation(f *testing.F) {
	key := newKey()
	kept := pinned(key)
	f.Add(must(proto.Marshal(&chanceryv1.Federation{TrustDomain: "new.test", Version: 1, Bundles: []*chanceryv1.ForeignBundle{federatedBundle("a.test", 1, newRoot("a"))}})))
	f.Fuzz(func(t *testing.T, data []byte) {
		s := trust.SignFederation(key, data)
		d := OpenFederation(FederationConfig{Anchor: kept})
		if d.Take(&chanceryv1.SignedFederation{Federation: s.Federation, Signature: s.Signature, Key: s.Key}) != nil {
			return
		}
		all, _, _ := d.Current()
		for i, b := range all {
			if i > 0 && b.Domain().String() <= all[i-1].Domain().String() {
				t.Errorf("%s comes after %s", b.Domain(), all[i-1].Domain())
			}
		}
	})
}

package client

import (
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"math/big"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestAChangedRootsFileIsNotLoaded(t *testing.T) {
	signed := sign(newKey(), bundle(1, newRoot("one")))
	for want, change := range map[string]func(*pinnedFile){
		"":                  func(*pinnedFile) {},
		"invalid signature": func(f *pinnedFile) { f.Bundle = must(proto.Marshal(bundle(1, newRoot("planted")))) },
		"invalid root hash": func(f *pinnedFile) { f.Left = [][]byte{{1}} },
		"65 removed roots":  func(f *pinnedFile) { f.Left = make([][]byte, maxLeft+1) },
	} {
		dir := t.TempDir()
		f := pinnedFile{Format: pinnedFormat, Bundle: signed.Bundle, Signature: signed.Signature, Key: signed.Key}
		change(&f)
		must(0, os.WriteFile(filepath.Join(dir, "bundle"), must(json.Marshal(f)), 0o600))
		if a, log := open(t, dir); (a.Bundle() != nil) != (want == "") || !strings.Contains(log.String(), want) {
			t.Errorf("want %q: loaded %t, with the log %q", want, a.Bundle() != nil, log)
		}
	}
}

// A replica that has missed the first revocation sends its older CRL only for files.
func TestD22ALaggingReplicaTakesNoCRLsFromProxies(t *testing.T) {
	root, key := pkitest.New(t, "root", nil), newKey()
	crl := func(number int64) [][]byte {
		l := &x509.RevocationList{Number: big.NewInt(number), ThisUpdate: time.Now(), NextUpdate: time.Now().Add(time.Hour)}
		return [][]byte{must(x509.CreateRevocationList(rand.Reader, l, root.Cert, root.Key))}
	}
	for _, c := range []struct {
		generation uint64
		number     int64
		refused    bool
	}{{1, 4, true}, {1, 6, false}, {2, 4, false}} {
		a, _ := open(t, t.TempDir())
		first := &chanceryv1.SyncUpdate{SignedBundle: sign(key, bundle(1, root.Cert)), Crls: crl(5)}
		last := must(a.Update(first, nil, time.Now()))
		next := &chanceryv1.SyncUpdate{SignedBundle: sign(key, bundle(c.generation, root.Cert)), FileCrls: crl(c.number)}
		if _, err := a.Update(next, last, time.Now()); is[*trust.Older](err) != c.refused || (err != nil) != c.refused {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestABundleOfTheFormerKeyIsAnOlderOne(t *testing.T) {
	a, _ := open(t, t.TempDir())
	root, former, next := newRoot("one"), newKey(), newKey()
	must(a.Take(nil, sign(former, bundle(1, root))))
	a.setKeys(endorsement.Trust{Pin: trust.KeyFingerprint(sign(next, nil).Key)}, false)
	if _, err := a.Take(nil, sign(former, bundle(2, root))); !is[*trust.Older](err) {
		t.Errorf("got %v", err)
	}
	must(a.Take(nil, sign(next, bundle(2, root))))
}

func TestParseBundleRefusesMalformedAdditions(t *testing.T) {
	for want, change := range map[string]func(*chanceryv1.Bundle){
		"the followed roots":    func(b *chanceryv1.Bundle) { b.FollowedRoots = [][]byte{{1}} },
		"101 migration bundles": func(b *chanceryv1.Bundle) { b.Kin = slices.Grow(b.Kin, 101)[:101] },
	} {
		b := bundle(1, newRoot("one"))
		change(b)
		if _, err := ParseBundle(td, b); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestOnlyAMachinesRootsFileFollowsARotation(t *testing.T) {
	for _, update := range []bool{true, false} {
		dir := t.TempDir()
		must(0, os.WriteFile(dir+"/roots.pem", []byte("as configured"), 0o644))
		a := OpenPinnedTrust(PinnedTrustConfig{File: dir + "/bundle", Domain: td, RootsFile: dir + "/roots.pem", UpdateRoots: update})
		key := newKey()
		must(a.Take(nil, sign(key, bundle(1, newRoot("one")))))
		must(a.Take(nil, sign(key, bundle(2, newRoot("two")))))
		want := map[bool]string{true: string(a.Bundle().PEM()), false: "as configured"}[update]
		if got := string(must(os.ReadFile(dir + "/roots.pem"))); got != want || a.Bundle().Generation() != 2 {
			t.Errorf("with UpdateRoots %t, the file has %q", update, got)
		}
	}
}

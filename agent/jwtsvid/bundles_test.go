package jwtsvid

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/go-jose/go-jose/v4"
	"github.com/spiffe/go-spiffe/v2/bundle/jwtbundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

var (
	discard   = slog.New(slog.DiscardHandler)
	web       = must(trust.ParseID("spiffe://own.test/web"))
	bundleKey = ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
)

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

func pinned() ed25519.PublicKey { return bundleKey.Public().(ed25519.PublicKey) }

func ecKey(curve elliptic.Curve) crypto.Signer { return must(ecdsa.GenerateKey(curve, rand.Reader)) }

func publicJWK(id string, key crypto.Signer) jose.JSONWebKey {
	return jose.JSONWebKey{Key: key.Public(), KeyID: id, Use: spiffebundle.UseJWT}
}

func newJWK(id string) jose.JSONWebKey { return publicJWK(id, ecKey(elliptic.P256())) }

func bundleOf(domain string, keys ...any) *chanceryv1.JWTBundle {
	return &chanceryv1.JWTBundle{TrustDomain: domain, Jwks: must(json.Marshal(map[string]any{"keys": keys}))}
}

func signedBy(key ed25519.PrivateKey, version uint64, all ...*chanceryv1.JWTBundle) *chanceryv1.SignedJWTBundles {
	data := must(proto.Marshal(&chanceryv1.JWTBundles{Version: version, Bundles: all}))
	return &chanceryv1.SignedJWTBundles{
		Bundles: data, Key: key.Public().(ed25519.PublicKey),
		Signature: ed25519.Sign(key, append([]byte("chancery jwt bundles v1\n"), data...)),
	}
}

func publish(t testing.TB, b *Bundles, all ...*chanceryv1.JWTBundle) {
	t.Helper()
	if err := b.Take(signedBy(bundleKey, b.Version()+1, all...)); err != nil {
		t.Fatal(err)
	}
}

func TestBundlesAreAuthenticatedAndNeverRolledBack(t *testing.T) {
	b := OpenBundles("", pinned, discard)
	current := bundleOf("own.test", newJWK("current"))
	other := bundleOf("own.test", newJWK("other"))
	if err := b.Take(signedBy(bundleKey, 5, current)); err != nil {
		t.Fatal(err)
	}
	_, stranger, _ := ed25519.GenerateKey(nil)
	tampered := signedBy(bundleKey, 6, current)
	tampered.Bundles = signedBy(bundleKey, 6, other).Bundles
	for name, c := range map[string]struct {
		m    *chanceryv1.SignedJWTBundles
		want string
	}{
		"another key":      {signedBy(stranger, 6, other), "pinned key"},
		"tampered":         {tampered, "signature"},
		"empty":            {new(chanceryv1.SignedJWTBundles), "pinned key"},
		"older":            {signedBy(bundleKey, 4, other), "already seen"},
		"equivocation":     {signedBy(bundleKey, 5, other), "two different sets"},
		"duplicate domain": {signedBy(bundleKey, 6, other, other), "twice"},
		"invalid domain":   {signedBy(bundleKey, 6, bundleOf("Own/x")), "Own/x"},
		"older, same keys": {signedBy(bundleKey, 4, current), ""},
		"none":             {nil, ""},
	} {
		err := b.Take(c.m)
		if (err == nil) != (c.want == "") || (err != nil && !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
		if _, older := errors.AsType[*trust.Older](err); older != (name == "older") {
			t.Errorf("%s: reported as older: %t", name, older)
		}
		if b.Version() != 5 || !b.current.Load().has(web.Domain(), "current") {
			t.Fatalf("%s replaced the bundles", name)
		}
	}
	unpinned := OpenBundles("", func() ed25519.PublicKey { return nil }, discard)
	if err := unpinned.Take(signedBy(bundleKey, 1, current)); err == nil {
		t.Error("bundles were accepted without a pinned key")
	}
}

func TestBundlesSurviveARestart(t *testing.T) {
	file := filepath.Join(t.TempDir(), "bundles")
	b := OpenBundles(file, pinned, discard)
	publish(t, b, bundleOf("own.test", newJWK("tainted")))
	publish(t, b, bundleOf("own.test", newJWK("current")))
	b = OpenBundles(file, pinned, discard)
	if s := b.current.Load(); s.version != 2 || !s.has(web.Domain(), "current") || s.has(web.Domain(), "tainted") {
		t.Errorf("restored %+v", s)
	}
	if err := b.Take(signedBy(bundleKey, 1, bundleOf("own.test", newJWK("tainted")))); err == nil {
		t.Error("a restart allowed a rollback")
	}
	stranger, _, _ := ed25519.GenerateKey(nil)
	if OpenBundles(file, func() ed25519.PublicKey { return stranger }, discard).current.Load().known {
		t.Error("a file signed by another key was loaded")
	}
	if err := os.Truncate(file, 40); err != nil {
		t.Fatal(err)
	}
	if OpenBundles(file, pinned, discard).current.Load().known {
		t.Error("a truncated file was loaded")
	}
}

func TestOnlyJWTSVIDKeysAreServed(t *testing.T) {
	withUse := func(use string) jose.JSONWebKey {
		k := newJWK("use " + use)
		k.Use = use
		return k
	}
	b := OpenBundles("", pinned, discard)
	publish(t, b, bundleOf("own.test",
		newJWK("good"), withUse("x509-svid"), withUse("wit-svid"), withUse("sig"), withUse(""), newJWK(""),
		jose.JSONWebKey{Key: ecKey(elliptic.P256()), KeyID: "private", Use: spiffebundle.UseJWT},
		jose.JSONWebKey{Key: []byte("shared secret"), KeyID: "symmetric", Use: spiffebundle.UseJWT},
		publicJWK("ed25519", bundleKey), publicJWK("weak", must(rsa.GenerateKey(rand.Reader, 1024))),
		map[string]string{"kty": "future", "kid": "unknown type", "use": spiffebundle.UseJWT},
	), bundleOf("empty.test"))
	sets := b.current.Load().encoded
	got := must(jwtbundle.Parse(spiffeid.RequireTrustDomainFromString("own.test"), sets[web.Domain()]))
	if len(got.JWTAuthorities()) != 1 || !got.HasJWTAuthority("good") ||
		strings.Contains(string(sets[web.Domain()]), `"use"`) {
		t.Errorf("served %s", sets[web.Domain()])
	}
	if got := string(sets[must(trust.ParseDomain("empty.test"))]); got != `{"keys":[]}` {
		t.Errorf("an empty bundle is served as %s", got)
	}
}

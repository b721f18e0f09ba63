package jwt_test

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/hmac"
	"crypto/rand"
	"crypto/rsa"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"math/big"
	"strings"
	"sync"
	"testing"
)

// signer is a private key of an issuer, with what its key set says of it.
type signer struct {
	kid, alg string // alg of the tokens
	private  any
	jwk      map[string]any
}

func b64(data []byte) string { return base64.RawURLEncoding.EncodeToString(data) }

func newSigner(t testing.TB, alg, kid string) *signer {
	t.Helper()
	s := &signer{kid: kid, alg: alg}
	var err error
	switch alg[:2] {
	case "RS", "PS":
		var k *rsa.PrivateKey
		if k, err = rsa.GenerateKey(rand.Reader, 2048); err == nil {
			s.private = k
			s.jwk = map[string]any{"kty": "RSA", "n": b64(k.N.Bytes()), "e": b64(big.NewInt(int64(k.E)).Bytes())}
		}
	case "ES":
		curve := map[string]elliptic.Curve{"ES256": elliptic.P256(), "ES384": elliptic.P384(), "ES512": elliptic.P521()}[alg]
		var k *ecdsa.PrivateKey
		if k, err = ecdsa.GenerateKey(curve, rand.Reader); err == nil {
			point, _ := k.PublicKey.Bytes()
			size := (len(point) - 1) / 2
			s.private = k
			s.jwk = map[string]any{"kty": "EC", "crv": curve.Params().Name, "x": b64(point[1 : 1+size]), "y": b64(point[1+size:])}
		}
	case "Ed":
		var public ed25519.PublicKey
		var k ed25519.PrivateKey
		if public, k, err = ed25519.GenerateKey(rand.Reader); err == nil {
			s.private = k
			s.jwk = map[string]any{"kty": "OKP", "crv": "Ed25519", "x": b64(public)}
		}
	case "HS":
		k := make([]byte, 40)
		_, err = rand.Read(k)
		s.private = k
		s.jwk = map[string]any{"kty": "oct", "k": b64(k)}
	default:
		t.Fatalf("no such alg: %s", alg)
	}
	if err != nil {
		t.Fatal(err)
	}
	if kid != "" {
		s.jwk["kid"] = kid
	}
	return s
}

// with returns the key as another field of its key says.
func (s *signer) with(name string, value any) *signer {
	c := *s
	c.jwk = map[string]any{}
	for k, v := range s.jwk {
		c.jwk[k] = v
	}
	if value == nil {
		delete(c.jwk, name)
	} else {
		c.jwk[name] = value
	}
	return &c
}

func keySet(t testing.TB, signers ...*signer) string {
	t.Helper()
	keys := []any{}
	for _, s := range signers {
		keys = append(keys, s.jwk)
	}
	data, err := json.Marshal(map[string]any{"keys": keys})
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

func hashOf(alg string) crypto.Hash {
	switch {
	case strings.HasSuffix(alg, "384"):
		return crypto.SHA384
	case strings.HasSuffix(alg, "512"):
		return crypto.SHA512
	}
	return crypto.SHA256
}

// signature signs as alg says.
func (s *signer) signature(t testing.TB, alg, text string) []byte {
	t.Helper()
	h := hashOf(alg)
	d := h.New()
	d.Write([]byte(text))
	var sig []byte
	var err error
	switch k := s.private.(type) {
	case *rsa.PrivateKey:
		if strings.HasPrefix(alg, "PS") {
			sig, err = rsa.SignPSS(rand.Reader, k, h, d.Sum(nil), &rsa.PSSOptions{SaltLength: rsa.PSSSaltLengthEqualsHash})
		} else {
			sig, err = rsa.SignPKCS1v15(rand.Reader, k, h, d.Sum(nil))
		}
	case *ecdsa.PrivateKey:
		var r, z *big.Int
		if r, z, err = ecdsa.Sign(rand.Reader, k, d.Sum(nil)); err == nil {
			size := (k.Curve.Params().BitSize + 7) / 8
			sig = append(r.FillBytes(make([]byte, size)), z.FillBytes(make([]byte, size))...)
		}
	case ed25519.PrivateKey:
		sig = ed25519.Sign(k, []byte(text))
	case []byte:
		m := hmac.New(h.New, k)
		m.Write([]byte(text))
		sig = m.Sum(nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	return sig
}

// raw signs sections as they are.
func (s *signer) raw(t testing.TB, alg, header, payload string) string {
	text := b64([]byte(header)) + "." + b64([]byte(payload))
	return text + "." + b64(s.signature(t, alg, text))
}

// token signs claims, with a header of alg and kid.
func (s *signer) token(t testing.TB, claims map[string]any) string {
	t.Helper()
	header := map[string]any{"alg": s.alg, "typ": "JWT"}
	if s.kid != "" {
		header["kid"] = s.kid
	}
	h, err := json.Marshal(header)
	if err != nil {
		t.Fatal(err)
	}
	p, err := json.Marshal(claims)
	if err != nil {
		t.Fatal(err)
	}
	return s.raw(t, s.alg, string(h), string(p))
}

var made sync.Map

// key returns the one key of that alg and kid: making RSA keys takes long.
func key(t testing.TB, alg, kid string) *signer {
	t.Helper()
	if s, ok := made.Load(alg + " " + kid); ok {
		return s.(*signer)
	}
	s, _ := made.LoadOrStore(alg+" "+kid, newSigner(t, alg, kid))
	return s.(*signer)
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(fmt.Sprint(err))
	}
	return v
}

func jsonBytes(v any) ([]byte, error) { return json.Marshal(v) }

func mapsKeys[V any](m map[string]V) iter.Seq[string] { return maps.Keys(m) }

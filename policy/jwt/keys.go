package jwt

import (
	"bytes"
	"cmp"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/hmac"
	"crypto/rsa"
	_ "crypto/sha256" // for crypto.SHA256
	_ "crypto/sha512" // for crypto.SHA384 and SHA512
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"slices"
	"strings"
)

// NoKeys is a key set that verifies nothing: its P-256 point is the first one found by hashing, so nobody has the
// private key. It replaces keys that were never fetched, because proxies reject a rule without keys.
const NoKeys = `{"keys":[{"kty":"EC","crv":"P-256","alg":"ES256","kid":"no keys were fetched yet","x":"X_xR0WBtSp5hue89uy7y0wLyG4miS4d4t_jhH6OSaAs","y":"7jTOLzQFa-PJs4fdGr8hLwItWqnWNUTPyD3JWAdKoRA"}]}`

// maxModulus bounds what verifying may cost; BoringSSL has the same bound.
const maxModulus = 8192

// KeySet holds the keys of an issuer.
type KeySet struct {
	keys []key
}

// Len returns how many keys there are.
func (s *KeySet) Len() int { return len(s.keys) }

// Public returns the set's verification keys in canonical form, without symmetric keys; empty if there are no others.
func (s *KeySet) Public() string {
	type written struct {
		Kind  string `json:"kty"`
		ID    string `json:"kid,omitempty"`
		Alg   string `json:"alg,omitempty"`
		Curve string `json:"crv,omitempty"`
		N     string `json:"n,omitempty"`
		E     string `json:"e,omitempty"`
		X     string `json:"x,omitempty"`
		Y     string `json:"y,omitempty"`
	}
	var keys []written
	for _, k := range s.keys {
		w := written{ID: k.id, Alg: k.algorithm}
		text := base64.RawURLEncoding.EncodeToString
		switch public := k.public.(type) {
		case *rsa.PublicKey:
			w.Kind = "RSA"
			w.N = text(public.N.Bytes())
			w.E = text(big.NewInt(int64(public.E)).Bytes())
		case *ecdsa.PublicKey:
			point, err := public.Bytes()
			if err != nil {
				continue
			}
			size := len(point) / 2
			w.Kind = "EC"
			w.Curve = public.Curve.Params().Name
			w.X = text(point[1 : 1+size])
			w.Y = text(point[1+size:])
		case ed25519.PublicKey:
			w.Kind = "OKP"
			w.Curve = "Ed25519"
			w.X = text(public)
		default:
			continue
		}
		keys = append(keys, w)
	}
	if len(keys) == 0 {
		return ""
	}
	data, err := json.Marshal(map[string]any{"keys": keys})
	if err != nil {
		return ""
	}
	return string(data)
}

type key struct {
	id, algorithm string
	public        any // *rsa.PublicKey, *ecdsa.PublicKey, ed25519.PublicKey, or []byte: a secret
}

// ParseKeys parses a JSON Web Key Set, or an object that maps key IDs to PEM certificates. Keys that proxies do not
// support are skipped, provided that one remains.
func ParseKeys(text string) (*KeySet, error) {
	var object map[string]json.RawMessage
	if err := json.Unmarshal([]byte(text), &object); err != nil {
		return nil, errors.New("it is not a JSON object") // what the decoder says could quote a secret
	}
	raw, ok := object["keys"]
	if !ok {
		return certificates(object)
	}
	var list []json.RawMessage
	if err := json.Unmarshal(raw, &list); err != nil || list == nil {
		return nil, errors.New(`"keys" is not a list`)
	}
	s := &KeySet{}
	why := errors.New(`"keys" is empty`)
	for i, one := range list {
		k, err := parseKey(one)
		if err != nil {
			why = fmt.Errorf("keys[%d]: %w", i, err)
			continue
		}
		s.keys = append(s.keys, k)
	}
	if len(s.keys) == 0 {
		return nil, fmt.Errorf("it has no usable verification key: %w", why)
	}
	return s, nil
}

// certificates reads the form that some issuers have: an object with a certificate for each key ID.
func certificates(object map[string]json.RawMessage) (*KeySet, error) {
	none := errors.New(`it has no "keys"`)
	if len(object) == 0 {
		return nil, none
	}
	s := &KeySet{}
	for _, id := range slices.Sorted(maps.Keys(object)) {
		var text string
		if err := json.Unmarshal(object[id], &text); err != nil || id == "" {
			return nil, none
		}
		block, _ := pem.Decode([]byte(text))
		if block == nil || block.Type != "CERTIFICATE" {
			return nil, none
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("certificate %.80q: %w", id, err)
		}
		public, ok := cert.PublicKey.(*rsa.PublicKey)
		if !ok {
			return nil, fmt.Errorf("certificate %.80q: its key is not RSA", id)
		}
		s.keys = append(s.keys, key{id: id, public: public})
	}
	return s, nil
}

// fields of a key. A non-string value is an error, except for kid and alg, which are then treated as absent.
type fields map[string]json.RawMessage

func (f fields) text(name string) (string, error) {
	raw, ok := f[name]
	if !ok {
		return "", fmt.Errorf("%q is missing", name)
	}
	var s *string
	if err := json.Unmarshal(raw, &s); err != nil || s == nil {
		return "", fmt.Errorf("%q is not a string", name)
	}
	return *s, nil
}

func (f fields) bytes(name string) ([]byte, error) {
	s, err := f.text(name)
	if err != nil {
		return nil, err
	}
	data, err := decode(s)
	if err != nil {
		return nil, fmt.Errorf("%q is %w", name, err)
	}
	return data, nil
}

func parseKey(raw json.RawMessage) (key, error) {
	var f fields
	if err := json.Unmarshal(raw, &f); err != nil || f == nil {
		return key{}, errors.New("it is not a JSON object")
	}
	kind, err := f.text("kty")
	if err != nil {
		return key{}, err
	}
	var k key
	k.id, _ = f.text("kid")
	k.algorithm, _ = f.text("alg")
	switch kind {
	case "RSA":
		k.public, err = f.rsa(k.algorithm)
	case "EC":
		k.public, err = f.ec(k.algorithm)
	case "OKP":
		k.public, err = f.ed25519(k.algorithm)
	case "oct":
		k.public, err = f.secret(k.algorithm)
	default:
		err = fmt.Errorf("kty %.40q is not RSA, EC, OKP or oct", kind)
	}
	return k, err
}

func (f fields) rsa(algorithm string) (*rsa.PublicKey, error) {
	if algorithm != "" && !strings.HasPrefix(algorithm, "RS") && !strings.HasPrefix(algorithm, "PS") {
		return nil, fmt.Errorf("alg %.40q is invalid for RSA keys", algorithm)
	}
	n, err := f.bytes("n")
	if err != nil {
		return nil, err
	}
	e, err := f.bytes("e")
	if err != nil {
		return nil, err
	}
	exponent := new(big.Int).SetBytes(e)
	if !exponent.IsInt64() || (exponent.Int64() != 3 && exponent.Int64() != 65537) {
		return nil, errors.New(`"e" is neither 3 nor 65537`)
	}
	k := &rsa.PublicKey{N: new(big.Int).SetBytes(n), E: int(exponent.Int64())}
	if bits := k.N.BitLen(); bits < 1024 || bits > maxModulus || k.N.Bit(0) == 0 {
		return nil, fmt.Errorf("the modulus has %d bits; it must be odd and have 1024 to %d bits", bits, maxModulus)
	}
	return k, nil
}

// curves has the curves by a key's alg, and byName by its crv.
var curves = map[string]elliptic.Curve{"ES256": elliptic.P256(), "ES384": elliptic.P384(), "ES512": elliptic.P521()}
var byName = map[string]elliptic.Curve{"P-256": curves["ES256"], "P-384": curves["ES384"], "P-521": curves["ES512"]}

// ec parses an EC key. Its curve comes from alg or crv, which must agree if both are given, and defaults to P-256.
func (f fields) ec(algorithm string) (*ecdsa.PublicKey, error) {
	if algorithm != "" && curves[algorithm] == nil {
		return nil, fmt.Errorf("alg %.40q is invalid for EC keys", algorithm)
	}
	name, err := f.text("crv")
	if _, given := f["crv"]; given && err != nil {
		return nil, err
	}
	curve := cmp.Or(curves[algorithm], byName[name], elliptic.P256())
	if name != "" && byName[name] == nil {
		return nil, fmt.Errorf("crv %.40q is not P-256, P-384 or P-521", name)
	}
	if name != "" && byName[name] != curve {
		return nil, fmt.Errorf("alg %q is invalid for curve %q", algorithm, name)
	}
	x, err := f.bytes("x")
	if err != nil {
		return nil, err
	}
	y, err := f.bytes("y")
	if err != nil {
		return nil, err
	}
	size := (curve.Params().BitSize + 7) / 8
	k, err := ecdsa.ParseUncompressedPublicKey(curve, slices.Concat([]byte{4}, padded(x, size), padded(y, size)))
	if err != nil {
		return nil, errors.New("\"x\" and \"y\" are not a point on the curve")
	}
	return k, nil
}

// padded returns a big-endian number in size bytes, or in more if it does not fit. Some issuers omit its leading zeros.
func padded(n []byte, size int) []byte {
	n = bytes.TrimLeft(n, "\x00")
	return append(make([]byte, max(size-len(n), 0)), n...)
}

func (f fields) ed25519(algorithm string) (ed25519.PublicKey, error) {
	if algorithm != "" && algorithm != "EdDSA" {
		return nil, fmt.Errorf("alg %.40q is invalid for OKP keys", algorithm)
	}
	if name, err := f.text("crv"); err != nil {
		return nil, err
	} else if name != "Ed25519" {
		return nil, fmt.Errorf("crv %.40q is not Ed25519", name)
	}
	x, err := f.bytes("x")
	if err != nil {
		return nil, err
	}
	if len(x) != ed25519.PublicKeySize {
		return nil, fmt.Errorf(`"x" has %d bytes; a key has %d`, len(x), ed25519.PublicKeySize)
	}
	return x, nil
}

func (f fields) secret(algorithm string) ([]byte, error) {
	if algorithm != "" && algorithm != "HS256" && algorithm != "HS384" && algorithm != "HS512" {
		return nil, fmt.Errorf("alg %.40q is invalid for symmetric keys", algorithm)
	}
	k, err := f.bytes("k")
	if err == nil && len(k) == 0 {
		err = errors.New(`"k" is empty`)
	}
	return k, err
}

// verify returns why no key verifies the token, or "" if one does. A token without a kid is tried with each key.
func (s *KeySet) verify(t *token) string {
	tried := false
	for _, k := range s.keys {
		otherKey := t.keyID != "" && k.id != "" && k.id != t.keyID
		otherAlgorithm := k.algorithm != "" && k.algorithm != t.algorithm
		if otherKey || otherAlgorithm {
			continue
		}
		tried = true
		if k.verify(t) {
			return ""
		}
	}
	if !tried {
		return "its issuer has no key with its kid and alg"
	}
	return "its signature does not verify with any key of its issuer"
}

// hash returns SHA-384 or SHA-512 if the algorithm is one of names followed by that size, such as RS384. For any other
// algorithm it returns SHA-256.
func hash(algorithm string, names ...string) crypto.Hash {
	for _, name := range names {
		if algorithm == name+"384" {
			return crypto.SHA384
		}
		if algorithm == name+"512" {
			return crypto.SHA512
		}
	}
	return crypto.SHA256
}

// verify reports whether the key verifies the token's signature.
func (k key) verify(t *token) bool {
	digest := func(h crypto.Hash) []byte {
		d := h.New()
		d.Write([]byte(t.signed))
		return d.Sum(nil)
	}
	switch public := k.public.(type) {
	case *rsa.PublicKey:
		h := hash(t.algorithm, "RS", "PS")
		switch t.algorithm[:2] {
		case "RS":
			return rsa.VerifyPKCS1v15(public, h, digest(h), t.signature) == nil
		case "PS":
			return rsa.VerifyPSS(public, h, digest(h), t.signature, &rsa.PSSOptions{SaltLength: rsa.PSSSaltLengthEqualsHash}) == nil
		}
	case *ecdsa.PublicKey:
		half := len(t.signature) / 2
		r := new(big.Int).SetBytes(t.signature[:half])
		s := new(big.Int).SetBytes(t.signature[half : 2*half])
		return ecdsa.Verify(public, digest(hash(t.algorithm, "ES")), r, s)
	case ed25519.PublicKey:
		return ed25519.Verify(public, []byte(t.signed), t.signature)
	case []byte:
		m := hmac.New(hash(t.algorithm, "HS").New, public)
		m.Write([]byte(t.signed))
		return hmac.Equal(m.Sum(nil), t.signature)
	}
	return false
}

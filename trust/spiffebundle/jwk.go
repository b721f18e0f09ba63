package spiffebundle

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/mldsa"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"strings"
)

// keyTypes are the known values of a JWK's "kty". AKP is ML-DSA.
var keyTypes = []string{"RSA", "EC", "OKP", "AKP"}

// entry is a JWK whose members are still encoded. Each is decoded only where it is needed, so that an entry which must
// be ignored is not rejected for its other members. A root's key ID is never read: X509-SVID section 6.1 forbids it
// only to the bundle's author.
type entry map[string]jsontext.Value

// text returns a string member, treating any other type as absent.
func text(v jsontext.Value) string {
	var s string
	if v.Kind() != '"' || json.Unmarshal(v, &s) != nil {
		return ""
	}
	return s
}

// private returns the name of a member that only private keys have (RFC 7518 section 6; "priv" is ML-DSA's).
func (e entry) private() string {
	for _, name := range []string{"d", "p", "q", "dp", "dq", "qi", "oth", "k", "priv"} {
		if _, ok := e[name]; ok {
			return name
		}
	}
	return ""
}

// certificate returns the entry's first certificate, or nil if it has none. The key in the entry's other members must
// be the certificate's (RFC 7517 section 4.7).
func (e entry) certificate(kty string) (*x509.Certificate, error) {
	if k := e["x5c"].Kind(); k == 0 || k == 'n' { // absent or null
		return nil, nil
	}
	var chain []jsontext.Value // what follows the first is ignored, whatever it is (X509-SVID section 6.2)
	if err := json.Unmarshal(e["x5c"], &chain); err != nil {
		return nil, errors.New("x5c must be an array with one base64-encoded certificate")
	}
	if len(chain) == 0 {
		return nil, nil
	}
	der, err := base64.StdEncoding.Strict().DecodeString(text(chain[0]))
	if err != nil || len(der) == 0 {
		return nil, errors.New("x5c[0] must be a base64-encoded certificate")
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("x5c[0]: %w", err)
	}
	want, err := publicKey(cert.PublicKey)
	if err != nil {
		return nil, fmt.Errorf("x5c[0]: %w", err)
	}
	if kty != want.Kty {
		return nil, fmt.Errorf("key type is %s, but certificate %q has key type %s", kty, cert.Subject, want.Kty)
	}
	for name, value := range want.members() {
		if got, ok := e[name]; ok && text(got) != value {
			return nil, fmt.Errorf("%s does not match certificate %q", name, cert.Subject)
		}
	}
	return cert, nil
}

// jwk is the entry of a root, in the order in which it is written.
type jwk struct {
	Kty string   `json:"kty"`
	Use string   `json:"use"`
	Alg string   `json:"alg,omitempty"`
	Crv string   `json:"crv,omitempty"`
	X   string   `json:"x,omitempty"`
	Y   string   `json:"y,omitempty"`
	N   string   `json:"n,omitempty"`
	E   string   `json:"e,omitempty"`
	Pub string   `json:"pub,omitempty"`
	X5C []string `json:"x5c"`
}

// members returns the members that describe the public key, without the empty ones.
func (j *jwk) members() map[string]string {
	all := map[string]string{"crv": j.Crv, "x": j.X, "y": j.Y, "n": j.N, "e": j.E, "pub": j.Pub}
	maps.DeleteFunc(all, func(_, value string) bool { return value == "" })
	return all
}

func encode(b []byte) string { return base64.RawURLEncoding.EncodeToString(b) }

// publicKey returns a JWK's members for a key (RFC 7518 section 6, RFC 8037; AKP of draft-ietf-cose-dilithium).
func publicKey(key any) (*jwk, error) {
	switch k := key.(type) {
	case *rsa.PublicKey:
		return &jwk{Kty: "RSA", N: encode(k.N.Bytes()), E: encode(big.NewInt(int64(k.E)).Bytes())}, nil
	case *ecdsa.PublicKey:
		point, err := k.Bytes() // the byte 4, then X and Y at full length
		if err != nil {
			return nil, err
		}
		half := len(point) / 2
		return &jwk{Kty: "EC", Crv: k.Curve.Params().Name, X: encode(point[1 : 1+half]), Y: encode(point[1+half:])}, nil
	case ed25519.PublicKey:
		return &jwk{Kty: "OKP", Crv: "Ed25519", X: encode(k)}, nil
	case *mldsa.PublicKey:
		return &jwk{Kty: "AKP", Alg: k.Parameters().String(), Pub: encode(k.Bytes())}, nil
	}
	return nil, fmt.Errorf("unsupported key type %T; supported types are RSA, ECDSA, Ed25519 and ML-DSA", key)
}

// certificateEntry returns the entry of a root.
func certificateEntry(root *x509.Certificate) (jsontext.Value, error) {
	j, err := publicKey(root.PublicKey)
	if err != nil {
		return nil, err
	}
	j.Use = useX509
	j.X5C = []string{base64.StdEncoding.EncodeToString(root.Raw)}
	return json.Marshal(j)
}

func (k Key) compare(o Key) int {
	return cmp.Or(strings.Compare(k.Use, o.Use), strings.Compare(k.ID, o.ID), strings.Compare(string(k.JWK), string(o.JWK)))
}

package proof

import (
	"bytes"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"errors"
	"math/big"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/satoken/tokentest"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// No claim changes the fixed first segment of an ID, or adds a segment without the path filter.
func FuzzTemplate(f *testing.F) {
	f.Add("/vm/{sub}", "web")
	f.Add("/vm/{sub}", "..")
	f.Add("/vm/sa-{sub|user|lower}/x", "A/b@c")
	f.Add("/vm/{sub|path}", "a/../../chancery")
	f.Fuzz(func(t *testing.T, text, value string) {
		parsed, err := parseIDTemplate(text)
		if err != nil || parsed == nil {
			return
		}
		got, err := parsed.path(claims{"sub": value})
		if err != nil {
			return
		}
		segments := strings.Split(got, "/")[1:]
		anyLength := slices.ContainsFunc(parsed, func(s segment) bool { return slices.Contains(s.filters, "path") })
		if path.Clean(got) != got || segments[0] != parsed[0].prefix || (!anyLength && len(segments) != len(parsed)) {
			t.Errorf("got %q", got)
		}
	})
}

// Signed claims are accepted only with the configured issuer and values, and nothing unsigned is.
func FuzzOIDC(f *testing.F) {
	o := pkitest.Must(NewOIDC(OIDCConfig{
		Issuer: "issuer", Audiences: []string{"ca"}, Claims: map[string]Patterns{"a.b": {"yes"}}, ID: "/vm/{sub}",
		KeysFile: tokentest.File(f, tokentest.KeySet(f, "p256")),
	}, nil))
	const good = `{"iss":"issuer","aud":"ca","sub":"web","exp":2000,"a":{"b":"yes"}}`
	f.Add([]byte(good))
	f.Add([]byte(`{"iss":"issuer","iss":"other","aud":["ca"],"sub":"a/b","exp":1e30,"a.b":["yes"]}`))
	f.Fuzz(func(t *testing.T, payload []byte) {
		now := time.Unix(1000, 0)
		if _, err := o.Verify(t.Context(), string(payload), now); err == nil {
			t.Error("accepted a token without a signature")
		}
		got, err := o.Verify(t.Context(), tokentest.Sign(t, "p256", "p256", jose.ES256, payload), now)
		if err != nil {
			if _, denial := errors.AsType[*csr.Denial](err); !denial || string(payload) == good {
				t.Errorf("got %v", err)
			}
			return
		}
		var c claims
		if err := json.NewDecoder(bytes.NewReader(payload)).Decode(&c); err != nil {
			return // a number that is too large for float64
		}
		if c["iss"] != "issuer" || !slices.Contains(c.values("a.b"), "yes") || !got.Expires.After(now) ||
			path.Dir(got.Path) != "/vm" {
			t.Errorf("accepted as %+v", got)
		}
	})
}

// Without the key of a certificate, no proof is accepted.
func FuzzX509(f *testing.F) {
	root := pkitest.New(f, "root", nil)
	x := pkitest.Must(NewX509(X509Config{Roots: tokentest.File(f, []byte(pkitest.PEM(root)))}))
	leaf := pkitest.Must(x509.CreateCertificate(rand.Reader, &x509.Certificate{
		SerialNumber: big.NewInt(1), DNSNames: []string{"db"}, KeyUsage: x509.KeyUsageDigitalSignature,
		NotBefore: root.Cert.NotBefore, NotAfter: root.Cert.NotAfter,
	}, root.Cert, tokentest.Keys()["p256"].Public(), root.Key))
	f.Add(leaf, root.Cert.Raw, []byte{0x30, 6, 2, 1, 1, 2, 1, 1})
	f.Add(root.Cert.Raw, leaf[:50], []byte{})
	f.Fuzz(func(t *testing.T, leaf, issuer, signature []byte) {
		_, err := x.Verify(Possession{[][]byte{leaf, issuer}, time.Now(), signature}, binding, time.Now())
		if _, denial := errors.AsType[*csr.Denial](err); !denial {
			t.Errorf("got %v, want a denial", err)
		}
	})
}

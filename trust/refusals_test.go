package trust

import (
	"crypto"
	"crypto/ecdh"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func errOf[T any](_ T, err error) error { return err }

// wantErrors checks that each error has its text.
func wantErrors(t *testing.T, errs map[string]error) {
	t.Helper()
	for want, err := range errs {
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestD6OnlyThePinnedKeySignsTheParentsState(t *testing.T) {
	parent, other := NewBundleSigner(bundleKey(1)), NewBundleSigner(bundleKey(2))
	pin, state := KeyFingerprint(parent.Public()), []byte("state")
	wantErrors(t, map[string]error{
		"<nil>":                    VerifyParentState(state, parent.SignParentState(state), parent.Public(), pin),
		"the pinned key is " + pin: VerifyParentState(state, other.SignParentState(state), other.Public(), pin),
		"invalid signature":        VerifyParentState(state, other.SignParentState(state), parent.Public(), pin),
	})
}

type failingKey struct{ crypto.Signer }

func (failingKey) Sign(io.Reader, []byte, crypto.SignerOpts) ([]byte, error) {
	return nil, errors.New("the key store is down")
}

func TestAMissingSignatureHasItsCause(t *testing.T) {
	s := BundleSignerOf(failingKey{bundleKey(1)})
	wantErrors(t, map[string]error{"the key store is down": s.Err(s.SignParentState(nil)), "<nil>": s.Err([]byte("other"))})
}

// crlWithout signs a CRL that lacks one part, which crypto/x509 would not write.
func (c *testCA) crlWithout(part string) []byte {
	der := pkitest.DER
	date := func(d time.Duration) string { return der(0x17, time.Now().Add(d).UTC().Format("060102150405Z")) }
	keyID := der(0x30, der(0x80, string(c.cert.SubjectKeyId)))
	parts := map[string]string{
		"nextUpdate":               date(time.Hour),
		"CRL number":               der(0x30, der(0x06, "\x55\x1d\x14"), der(0x04, der(0x02, "\x05"))),
		"authority key identifier": der(0x30, der(0x06, "\x55\x1d\x23"), der(0x04, keyID)),
		"algorithm":                der(0x30, der(0x06, "\x2a\x86\x48\xce\x3d\x04\x03\x02")),
	}
	algorithm := parts["algorithm"]
	delete(parts, part)
	signed := der(0x30, der(0x02, "\x01"), algorithm, string(c.cert.RawSubject), date(-time.Minute), parts["nextUpdate"],
		der(0xa0, der(0x30, parts["CRL number"], parts["authority key identifier"])))
	sum := sha256.Sum256([]byte(signed))
	signature := pkitest.Must(c.key.Sign(rand.Reader, sum[:], crypto.SHA256))
	return []byte(der(0x30, signed, parts["algorithm"], der(0x03, "\x00"+string(signature))))
}

func TestD22ACRLNeedsItsNumberKeyIdentifierAndNextUpdate(t *testing.T) {
	c := newCRLCA(t, "issuer", signsBoth)
	b, issuers := c.root.bundle(t, "td"), []*x509.Certificate{c.issuer.cert}
	complete := c.crls(t, c.issuer.crlWithout(""))
	errs := map[string]error{
		"full CRL 0: x509": errOf(complete.WithFull(b, [][]byte{c.issuer.crlWithout("algorithm")}, issuers, time.Now())),
		"too many":         errOf(complete.WithRootCRLs(b, make([][]byte, MaxCRLs+1), nil, time.Now())),
	}
	for _, part := range []string{"CRL number", "authority key identifier", "nextUpdate"} {
		errs["missing "+part] = errOf(NewCRLs(b, [][]byte{c.issuer.crlWithout(part)}, issuers, time.Now()))
	}
	wantErrors(t, errs)
}

func TestBundlesRefuseUnusableAndTooManyRoots(t *testing.T) {
	var many []*x509.Certificate
	for i := range MaxCertificates {
		many = append(many, newTestCA(t, fmt.Sprint(i)).cert)
	}
	one := newTestCA(t, "one").bundle(t, "td")
	next := pkitest.Must(NewBundle(Domain{"next"}, 1, many))
	noSigner := pkitest.New(t, "root", nil, func(s *pkitest.Spec) { s.KeyUsage = x509.KeyUsageCRLSign })
	wantErrors(t, map[string]error{
		"has no trust domain":             errOf(NewBundle(Domain{}, 1, many[:1])),
		"no keyCertSign":                  errOf(NewBundle(Domain{"td"}, 1, []*x509.Certificate{noSigner.Cert})),
		"including its migration bundles": errOf(one.WithMigrationBundles(next)),
		"including the followed ones":     errOf(one.WithFollowed(many)),
		"<nil>":                           errOf(one.WithFollowed(many[1:])),
	})
}

func TestPEMIsBoundedAndAKeyMustSign(t *testing.T) {
	root := newTestCA(t, "root").cert
	tooMany := slices.Repeat([]*x509.Certificate{root}, MaxCertificates+1)
	padded := func(text string) []byte { return []byte(text + strings.Repeat("\n", MaxPEMBytes)) }
	agreement := pkitest.Must(x509.MarshalPKCS8PrivateKey(pkitest.Must(ecdh.X25519().GenerateKey(rand.Reader))))
	wantErrors(t, map[string]error{
		"PEM is too large": errOf(ParseCertificates(padded(string(EncodeCertificates(root))))),
		"too large: ":      errOf(ParseKey(padded(pkitest.KeyPEM(newKey(t))))),
		"more than 100":    errOf(ParseCertificates(EncodeCertificates(tooMany...))),
		"cannot sign":      errOf(ParseKey(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: agreement}))),
	})
}

func TestTrustDomainsAreNamesAndFew(t *testing.T) {
	var many []Domain
	for i := range MaxAliases {
		many = append(many, Domain{fmt.Sprint("alias", i)})
	}
	wantErrors(t, map[string]error{
		"includes a scheme": errOf(ParseDomain("spiffe://td")),
		"no trust domain":   errOf(WorkloadID(Domain{}, "shop", "web")),
		"are aliases of td": errOf(NewAliases(Domain{"td"}, many...)),
	})
}

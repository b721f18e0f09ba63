package csr

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"math/big"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

var td = must(trust.ParseDomain("cluster.local"))

// root creates a root certificate with a subject of the given size.
func root(size int) *x509.Certificate {
	_, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		panic(err)
	}
	tmpl := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "root", Organization: []string{string(bytes.Repeat([]byte("x"), size))}},
		NotBefore: time.Now(), NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	return pkitest.Sign(tmpl, tmpl, key.Public(), key)
}

func signer(n byte) *trust.BundleSigner {
	return trust.NewBundleSigner(ed25519.NewKeyFromSeed(bytes.Repeat([]byte{n}, ed25519.SeedSize)))
}

// fixedSource is a BundleSource that returns its fields.
type fixedSource struct {
	bundle *trust.Bundle
	by     *trust.BundleSigner
	err    error
}

func (s *fixedSource) Bundle() (*trust.Bundle, error)       { return s.bundle, s.err }
func (s *fixedSource) Signer() (*trust.BundleSigner, error) { return s.by, s.err }
func (*fixedSource) KeyHistory() []byte                     { return nil }

// TestD6BundlesAreSignedOnce checks that a bundle is signed once for all callers, and again when the generation, the
// roots or the key change.
func TestD6BundlesAreSignedOnce(t *testing.T) {
	r1 := root(1)
	r2 := root(2)
	one := must(trust.NewBundle(td, 1, []*x509.Certificate{r1}))
	failing := errors.New("no key")
	source := &fixedSource{bundle: one, by: signer(1)}
	s := NewBundles(source)
	check := func(name string, b *trust.Bundle) *chanceryv1.SignedBundle {
		t.Helper()
		m, err := s.Signed(b)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if err := (trust.SignedBundle{Bundle: m.GetBundle(), Signature: m.GetSignature(), Key: m.GetKey()}).Verify(source.by.Public()); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		said := new(chanceryv1.Bundle)
		want := EncodeRoots(b)
		want.ServersEndorsed = true
		if err := proto.Unmarshal(m.GetBundle(), said); err != nil || !proto.Equal(said, want) {
			t.Errorf("%s: it says %v, %v", name, said, err)
		}
		return m
	}
	first := check("first", one)
	if check("the same", one) != first || check("the same in other words", must(trust.NewBundle(td, 1, []*x509.Certificate{r1}))) != first ||
		check("with CRLs", one.WithCRLs(nil)) != first || must(s.Newest()) != first {
		t.Error("it is signed again")
	}
	if n := testing.AllocsPerRun(100, func() { _, _ = s.Signed(one) }); n != 0 {
		t.Errorf("asking takes %v allocations", n)
	}
	next := check("another generation", must(trust.NewBundle(td, 2, []*x509.Certificate{r1})))
	other := check("other roots", must(trust.NewBundle(td, 2, []*x509.Certificate{r1, r2})))
	source.by = signer(2)
	again := check("another key", must(trust.NewBundle(td, 2, []*x509.Certificate{r1, r2})))
	for i, a := range []*chanceryv1.SignedBundle{first, next, other, again} {
		for _, b := range []*chanceryv1.SignedBundle{first, next, other, again}[i+1:] {
			if bytes.Equal(a.GetSignature(), b.GetSignature()) {
				t.Error("two of them have one signature")
			}
		}
	}
	source.err = failing
	if _, err := s.Signed(one); !errors.Is(err, failing) {
		t.Errorf("without a key: %v", err)
	}
	if _, err := s.Newest(); !errors.Is(err, failing) {
		t.Errorf("without a bundle: %v", err)
	}
	source.err = nil
	large := must(trust.NewBundle(td, 3, []*x509.Certificate{root(trust.MaxSignedBundle)}))
	if m, err := s.Signed(large); err == nil {
		t.Errorf("what nobody would take is signed: %d bytes", len(m.GetBundle()))
	}
	if err := new(nativeAPI).getBundle(nil, nil); status.Code(err) != codes.Unavailable {
		t.Errorf("without a bundle key: %v", err)
	}
}

func BenchmarkSigned(b *testing.B) {
	one := must(trust.NewBundle(td, 1, []*x509.Certificate{root(1), root(2)}))
	s := NewBundles(&fixedSource{by: signer(1)})
	for b.Loop() {
		if _, err := s.Signed(one); err != nil {
			b.Fatal(err)
		}
	}
}

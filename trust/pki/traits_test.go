package pki_test

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"math/big"
	"net"
	"net/url"
	"sync"
	"time"

	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const (
	trustDomain = "mesh.corp.test"
	serverName  = "ca.corp.test"
)

// tier is a set of positions in a chain.
type tier int

const (
	root tier = 1 << iota
	middle
	issuer
	below    = middle | issuer
	anywhere = root | below
)

// spec is a certificate in the making.
type spec struct {
	*pkitest.Spec
	parent *pkitest.CA // nil for a root
	depth  int         // 0 for a root
}

// A trait is one property of a CA certificate. A certificate has at most one of each group.
type trait struct {
	group, name string
	at          tier
	apply       func(spec)
	// stricter gives the reason why we refuse what both OpenSSL and Envoy accept. These traits, and a trust anchor
	// that is not self-signed, are the only deliberate differences.
	stricter string
}

const (
	goRejects = "Go rejects it, so Istio's agents and ours could not verify the server"
	weakKey   = "Chancery does not sign with a key this weak"
)

var traits = []trait{
	{"ski", "no SKI", anywhere, func(s spec) { s.NoSKI = true }, ""},
	{"aki", "no AKI", below, func(s spec) { s.NoAKI = true }, ""},
	{"aki", "AKI of another key", below,
		aki(func(*x509.Certificate) akiValue { return akiValue{Key: []byte("other")} }), ""},
	{"aki", "AKI with the parent's serial", below, aki(akiWithSerial(0)), ""},
	{"aki", "AKI with another serial", below, aki(akiWithSerial(1)), ""},
	{"usage", "no keyUsage", anywhere, func(s spec) { s.KeyUsage = 0 }, ""},
	{"usage", "no cRLSign", anywhere, func(s spec) { s.KeyUsage = x509.KeyUsageCertSign }, ""},
	{"usage", "no keyCertSign", anywhere, func(s spec) { s.KeyUsage = x509.KeyUsageCRLSign }, ""},
	{"basic", "version 1", anywhere, func(s spec) { s.Version1 = true }, ""},
	{"basic", "not a CA", anywhere, func(s spec) { s.IsCA = false }, ""},
	{"basic", "no basicConstraints", below, func(s spec) { s.BasicConstraintsValid = false }, ""},
	{"basic", "no basicConstraints", root, func(s spec) { s.BasicConstraintsValid = false }, goRejects},
	{"basic", "path length 0", anywhere, func(s spec) {
		s.MaxPathLen = 0
		s.MaxPathLenZero = true
	}, ""},
	{"basic", "path length 1", anywhere, func(s spec) { s.MaxPathLen = 1 }, ""},
	{"basic", "path length 2", anywhere, func(s spec) { s.MaxPathLen = 2 }, ""},
	{"serial", "negative serial", anywhere, func(s spec) { s.Negative = true }, ""},
	{"serial", "serial 0", anywhere, func(s spec) { s.SerialNumber = new(big.Int) }, ""},
	{"serial", "long serial", anywhere, func(s spec) { s.SerialNumber.Lsh(s.SerialNumber, 80) }, ""},
	{"signature", "SHA-1", root, sha1, ""},
	{"signature", "SHA-1", below, sha1, goRejects},
	{"dates", "expired", anywhere, func(s spec) { pkitest.Expired(s.Spec) }, ""},
	{"dates", "not yet valid", anywhere, func(s spec) { s.NotBefore = time.Now().Add(time.Hour) }, ""},
	{"dates", "expires in 9999", anywhere, func(s spec) { s.NotAfter = time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC) }, ""},
	{"eku", "both EKUs", anywhere, eku(x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth), ""},
	{"eku", "serverAuth only", anywhere, eku(x509.ExtKeyUsageServerAuth), ""},
	{"eku", "clientAuth only", anywhere, eku(x509.ExtKeyUsageClientAuth), ""},
	{"eku", "any EKU", anywhere, eku(x509.ExtKeyUsageAny), ""},
	{"names", "permits the trust domain", anywhere, func(s spec) { s.PermittedURIDomains = []string{trustDomain} }, ""},
	{"names", "permits URIs below", anywhere, func(s spec) { s.PermittedURIDomains = []string{".corp.test"} }, ""},
	{"names", "permits the parent host", anywhere, func(s spec) { s.PermittedURIDomains = []string{"corp.test"} }, ""},
	{"names", "permits subdomains only", anywhere,
		func(s spec) { s.PermittedURIDomains = []string{"." + trustDomain} }, ""},
	{"names", "permits in upper case", anywhere, func(s spec) { s.PermittedURIDomains = []string{".CORP.test"} }, ""},
	{"names", "excludes URIs below", anywhere, func(s spec) { s.ExcludedURIDomains = []string{".corp.test"} }, ""},
	{"names", "excludes other URIs", anywhere, func(s spec) { s.ExcludedURIDomains = []string{".other.test"} }, ""},
	{"names", "excludes the parent host", anywhere,
		func(s spec) { s.ExcludedURIDomains = []string{"corp.test"} }, goRejects},
	{"names", "permits our DNS name", anywhere, func(s spec) { s.PermittedDNSDomains = []string{"corp.test"} }, ""},
	{"names", "permits other DNS names", anywhere, func(s spec) { s.PermittedDNSDomains = []string{"other.test"} }, ""},
	{"names", "excludes all IPv4", anywhere, func(s spec) {
		s.ExcludedIPRanges = []*net.IPNet{{IP: net.IPv4zero.To4(), Mask: net.CIDRMask(0, 32)}}
	}, ""},
	{"names", "permits our subjects", anywhere, subjects("Test", false), ""},
	{"names", "permits other subjects", anywhere, subjects("Other", false), ""},
	{"names", "critically permits our subjects", anywhere, subjects("Test", true), goRejects},
	{"san", "DNS name", anywhere, func(s spec) { s.DNSNames = []string{"ca.istio.test"} }, ""},
	{"san", "URI of another domain", anywhere,
		func(s spec) { s.URIs = []*url.URL{{Scheme: "spiffe", Host: "a.test"}} }, ""},
	{"extension", "unknown extension", anywhere, unknownExtension(false), ""},
	{"extension", "unknown critical extension", anywhere, unknownExtension(true), ""},
	{"issuer", "issuer name in another string type", below, utf8Issuer, goRejects},
	{"key", "P-384", anywhere, curve(elliptic.P384()), ""},
	{"key", "P-521", anywhere, curve(elliptic.P521()), ""},
	{"key", "Ed25519", anywhere, func(s spec) { _, s.Key, _ = ed25519.GenerateKey(rand.Reader) }, ""},
	{"key", "RSA 2048", anywhere, rsaKey(2048), ""},
	{"key", "RSA 1024", root | middle, rsaKey(1024), ""},
	{"key", "RSA 1024", issuer, rsaKey(1024), weakKey},
}

// sha1 has no effect under an Ed25519 key.
func sha1(s spec) {
	signer := s.Key
	if s.parent != nil {
		signer = s.parent.Key
	}
	_, fixed := signer.(ed25519.PrivateKey)
	s.SHA1 = !fixed
}

func eku(usages ...x509.ExtKeyUsage) func(spec) { return func(s spec) { s.ExtKeyUsage = usages } }

func curve(c elliptic.Curve) func(spec) {
	return func(s spec) { s.Key = pkitest.Must(ecdsa.GenerateKey(c, rand.Reader)) }
}

// rsaKey reuses one key for each depth, because generating them is slow.
func rsaKey(bits int) func(spec) {
	var keys [maxTiers]func() crypto.Signer
	for i := range keys {
		keys[i] = sync.OnceValue(func() crypto.Signer { return pkitest.Must(rsa.GenerateKey(rand.Reader, bits)) })
	}
	return func(s spec) { s.Key = keys[s.depth]() }
}

func (s spec) extend(id asn1.ObjectIdentifier, critical bool, value any) {
	der := pkitest.Must(asn1.Marshal(value))
	s.ExtraExtensions = append(s.ExtraExtensions, pkix.Extension{Id: id, Critical: critical, Value: der})
}

func unknownExtension(critical bool) func(spec) {
	return func(s spec) { s.extend(asn1.ObjectIdentifier{2, 999, 1}, critical, 1) }
}

func directoryName(der []byte) asn1.RawValue {
	return asn1.RawValue{Class: asn1.ClassContextSpecific, Tag: 4, IsCompound: true, Bytes: der}
}

type akiValue struct {
	Key    []byte          `asn1:"optional,tag:0"`
	Issuer []asn1.RawValue `asn1:"optional,tag:1"`
	Serial *big.Int        `asn1:"optional,tag:2"`
}

func aki(of func(parent *x509.Certificate) akiValue) func(spec) {
	return func(s spec) { s.extend(asn1.ObjectIdentifier{2, 5, 29, 35}, false, of(s.parent.Cert)) }
}

func akiWithSerial(offset int64) func(*x509.Certificate) akiValue {
	return func(p *x509.Certificate) akiValue {
		serial := new(big.Int).Add(p.SerialNumber, big.NewInt(offset))
		return akiValue{Issuer: []asn1.RawValue{directoryName(p.RawIssuer)}, Serial: serial}
	}
}

func subjects(organization string, critical bool) func(spec) {
	type subtree struct{ Base asn1.RawValue }
	name := pkitest.Must(asn1.Marshal(pkix.Name{Organization: []string{organization}}.ToRDNSequence()))
	return func(s spec) {
		s.extend(asn1.ObjectIdentifier{2, 5, 29, 30}, critical, struct {
			Permitted []subtree `asn1:"tag:0"`
		}{[]subtree{{directoryName(name)}}})
	}
}

func utf8Issuer(s spec) {
	name := s.parent.Cert.Subject.ToRDNSequence()
	name[0][0].Value = asn1.RawValue{Tag: asn1.TagUTF8String, Bytes: []byte(name[0][0].Value.(string))}
	s.Spec.RawIssuer = pkitest.Must(asn1.Marshal(name))
}

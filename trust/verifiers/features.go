package verifiers

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/mldsa"
	"crypto/rsa"
	"crypto/x509"
	"iter"
	"slices"
	"strings"
)

// Features is a set of properties of a chain that a verifier must support. Its bits are never stored or sent.
type Features uint64

// Role is the position of a key in a chain.
type Role int

// Roles. Issuer stands for every CA below the root.
const (
	Root Role = iota
	Issuer
	Leaf
)

var roleNames = [...]string{Root: "root", Issuer: "issuer", Leaf: "leaf"}

// keyTypes has the name of each key algorithm in configs and in messages. A CA's key also stands for the signatures
// that it usually makes.
var keyTypes = [...]struct{ config, name string }{
	{"p256", "P-256"}, {"p384", "P-384"}, {"p521", "P-521"}, {"ed25519", "Ed25519"}, {"rsa", "RSA"},
	{"rsa1024", "short RSA"}, {"mldsa44", "ML-DSA-44"}, {"mldsa65", "ML-DSA-65"}, {"mldsa87", "ML-DSA-87"},
}

// The features that are not keys. One bit for each key type and role precedes them.
const (
	RSAPSS           Features = 1 << (len(keyTypes)*len(roleNames) + iota) // below the root
	ECDSASHA512                                                            // by a P-256 or P-384 key, below the root
	URIConstraints                                                         // in any CA
	DNSConstraints                                                         // in any CA
	NegativeSerial                                                         // in any CA
	IntermediateRoot                                                       // a trust anchor that is not self-signed
	OtherKey                                                               // an algorithm that the table lacks
	CrossCertificate                                                       // after the path, from a root outside the bundle
)

var featureNames = map[Features]string{
	RSAPSS: "RSA-PSS signatures", ECDSASHA512: "SHA-512 signatures by P-256 or P-384 keys",
	URIConstraints: "URI name constraints", DNSConstraints: "DNS name constraints",
	NegativeSerial: "negative serial numbers", IntermediateRoot: "trust anchors that are not self-signed",
	OtherKey: "keys of an unknown algorithm", CrossCertificate: "cross-certificates from a removed root",
}

// Keys returns the features of key types in a role. A type has its name in configs, such as "mldsa65".
func Keys(role Role, types ...string) (f Features) {
	for _, name := range types {
		bit := OtherKey
		for i, t := range keyTypes {
			if t.config == name {
				bit = 1 << (int(role)*len(keyTypes) + i)
			}
		}
		f |= bit
	}
	return f
}

// OfKey returns the feature of a public key in a role.
func OfKey(role Role, pub crypto.PublicKey) Features {
	name := ""
	switch k := pub.(type) {
	case *ecdsa.PublicKey:
		name = k.Curve.Params().Name
	case ed25519.PublicKey:
		name = "ed25519"
	case *mldsa.PublicKey:
		name = k.Parameters().String()
	case *rsa.PublicKey:
		if name = "rsa"; k.N.BitLen() < 2048 {
			name = "rsa1024"
		}
	}
	return Keys(role, strings.ToLower(strings.ReplaceAll(name, "-", "")))
}

// OfCertificate returns what one CA certificate needs. Signer is the key that signed it, or nil if that is unknown.
// Verifiers ignore the signature of a root.
func OfCertificate(role Role, c *x509.Certificate, signer crypto.PublicKey) Features {
	f := OfKey(role, c.PublicKey)
	add := func(has bool, feature Features) {
		if has {
			f |= feature
		}
	}
	pss := []x509.SignatureAlgorithm{x509.SHA256WithRSAPSS, x509.SHA384WithRSAPSS, x509.SHA512WithRSAPSS}
	add(role != Root && slices.Contains(pss, c.SignatureAlgorithm), RSAPSS)
	add(role != Root && c.SignatureAlgorithm == x509.ECDSAWithSHA512 &&
		OfKey(Root, signer)&Keys(Root, "p256", "p384") != 0, ECDSASHA512)
	add(len(c.PermittedURIDomains)+len(c.ExcludedURIDomains) > 0, URIConstraints)
	add(len(c.PermittedDNSDomains)+len(c.ExcludedDNSDomains) > 0, DNSConstraints)
	add(c.SerialNumber != nil && c.SerialNumber.Sign() < 0, NegativeSerial)
	add(role == Root && !bytes.Equal(c.RawSubject, c.RawIssuer), IntermediateRoot)
	return f
}

// OfChain returns what the CA certificates of a path need, from the issuing certificate to the root. It does not
// include the keys of leaves.
func OfChain(path ...*x509.Certificate) (f Features) {
	for i, c := range path {
		if i == len(path)-1 {
			return f | OfCertificate(Root, c, nil)
		}
		f |= OfCertificate(Issuer, c, path[i+1].PublicKey)
	}
	return f
}

// All yields each feature of the set.
func (f Features) All() iter.Seq[Features] {
	return func(yield func(Features) bool) {
		// rest&-rest is the lowest bit of rest, and the loop's body clears that bit.
		for rest := f; rest != 0 && yield(rest&-rest); {
			rest &= rest - 1
		}
	}
}

// String lists the features for a message, such as "ML-DSA-65 roots and RSA-PSS signatures".
func (f Features) String() string {
	var names []string
	for role, plural := range []string{Root: "roots", Issuer: "issuers", Leaf: "leaves"} {
		for _, t := range keyTypes {
			if f&Keys(Role(role), t.config) != 0 {
				names = append(names, t.name+" "+plural)
			}
		}
	}
	for one := range f.All() {
		if name := featureNames[one]; name != "" {
			names = append(names, name)
		}
	}
	return list(names)
}

// list joins names as "a, b and c".
func list(names []string) string {
	if n := len(names); n > 1 {
		return strings.Join(names[:n-1], ", ") + " and " + names[n-1]
	}
	return strings.Join(names, "")
}

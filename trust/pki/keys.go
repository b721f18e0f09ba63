package pki

import (
	"crypto/mldsa"
	"crypto/sha3"
	"crypto/subtle"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"errors"
	"slices"
)

// mldsaSet is a parameter set of FIPS 204.
type mldsaSet struct {
	parameters   func() mldsa.Parameters
	k, l         byte // the dimensions of its matrix
	expandedSize int
}

// mldsaSets is keyed by OID.
var mldsaSets = map[string]mldsaSet{
	"2.16.840.1.101.3.4.3.17": {mldsa.MLDSA44, 4, 4, 2560},
	"2.16.840.1.101.3.4.3.18": {mldsa.MLDSA65, 6, 5, 4032},
	"2.16.840.1.101.3.4.3.19": {mldsa.MLDSA87, 8, 7, 4896},
}

// ErrMalformedKey replaces the errors of crypto/x509 about private keys, which may quote parts of one.
var ErrMalformedKey = errors.New("does not parse as a private key")

// ParsePKCS8 is x509.ParsePKCS8PrivateKey, but also reads an ML-DSA key that has both its seed and its expanded form,
// which is OpenSSL's default. Its errors contain no key bytes, and follow the name of the object in a sentence.
func ParsePKCS8(der []byte) (any, error) {
	if key, err := x509.ParsePKCS8PrivateKey(der); err == nil {
		return key, nil
	}
	set, content, ok := mldsaContent(der)
	if !ok {
		return nil, ErrMalformedKey
	}
	var both struct{ Seed, Expanded []byte }
	var expanded []byte
	switch {
	case len(content) == mldsa.PrivateKeySize: // the bare seed of drafts before RFC 9881
		return mldsa.NewPrivateKey(set.parameters(), content)
	case unmarshals(content, &both) && len(both.Seed) == mldsa.PrivateKeySize:
		key, err := mldsa.NewPrivateKey(set.parameters(), both.Seed)
		if err != nil {
			return nil, err
		}
		if !set.agree(key, both.Expanded) {
			return nil, errors.New("has an ML-DSA seed and an expanded key that do not belong together; " +
				"restore the file from a backup")
		}
		return key, nil
	case len(content) == set.expandedSize || (unmarshals(content, &expanded) && len(expanded) >= set.expandedSize):
		return nil, errors.New("has an expanded ML-DSA key without its seed, which cannot be recovered; use a copy " +
			"that has the seed, or make a new key with `openssl genpkey -algorithm " + set.parameters().String() + "`")
	}
	return nil, ErrMalformedKey
}

// mldsaContent returns the privateKey field of PKCS#8, if the algorithm is ML-DSA.
func mldsaContent(der []byte) (set mldsaSet, content []byte, ok bool) {
	var info struct {
		Version   int
		Algorithm pkix.AlgorithmIdentifier
		Key       []byte
	}
	if !unmarshals(der, &info) || len(info.Algorithm.Parameters.FullBytes) > 0 {
		return set, nil, false
	}
	set, ok = mldsaSets[info.Algorithm.Algorithm.String()]
	return set, info.Key, ok
}

// unmarshals reports whether der decodes into a value without trailing data.
func unmarshals(der []byte, into any) bool {
	rest, err := asn1.Unmarshal(der, into)
	return err == nil && len(rest) == 0
}

// agree reports whether an expanded key is that of a seed. It compares the three values that start the expanded key
// (FIPS 204, algorithms 6 and 24): two that derive from the seed, and the hash of the public key. The vectors that
// follow are never used, because signing derives them from the seed.
func (s mldsaSet) agree(key *mldsa.PrivateKey, expanded []byte) bool {
	derived := sha3.SumSHAKE256(slices.Concat(key.Bytes(), []byte{s.k, s.l}), 128)
	want := slices.Concat(derived[:32], derived[96:], sha3.SumSHAKE256(key.PublicKey().Bytes(), 64))
	return len(expanded) == s.expandedSize && subtle.ConstantTimeCompare(expanded[:len(want)], want) == 1
}

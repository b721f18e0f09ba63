package main

import (
	"crypto"

	"github.com/go-jose/go-jose/v4"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/test/bench/parts"
)

var claims = []byte(`{"sub":"` + id.String() + `","aud":["billing"],"exp":1800000300,"iat":1800000000}`)

// tokenKey signs and verifies JWT-SVIDs with one algorithm.
type tokenKey struct {
	algorithm jose.SignatureAlgorithm
	public    crypto.PublicKey
	signer    jose.Signer
}

var tokenMeasures = []measure[*tokenKey]{
	{"token, signing", "us", (*tokenKey).signTime},
	{"token, verifying", "us", (*tokenKey).verifyTime},
}

func newTokenKey(algorithm jose.SignatureAlgorithm, kt ca.KeyType) *tokenKey {
	key := parts.Must(ca.GenerateKey(kt))
	signer := parts.Must(jose.NewSigner(jose.SigningKey{Algorithm: algorithm, Key: key}, nil))
	return &tokenKey{algorithm, key.Public(), signer}
}

func (k *tokenKey) String() string { return string(k.algorithm) }

func (k *tokenKey) sign() string {
	return parts.Must(parts.Must(k.signer.Sign(claims)).CompactSerialize())
}

func (k *tokenKey) signTime(n int) float64 { return each(cpuTime, n, func() { k.sign() }) }

func (k *tokenKey) verifyTime(n int) float64 {
	token := k.sign()
	return each(cpuTime, n, func() {
		signed := parts.Must(jose.ParseSignedCompact(token, []jose.SignatureAlgorithm{k.algorithm}))
		parts.Must(signed.Verify(k.public))
	})
}

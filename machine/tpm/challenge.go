// Package tpm implements both sides of TPM 2.0 credential activation, with which a machine proves that it can use an
// endorsement key.
//
// A TPM releases the secret of a challenge only for the object that the challenge names. Here that object is derived
// from a binding, which names the enrollment. A machine therefore never answers a challenge that was made for another
// machine key or by another CA, even if the server that it trusts relays one.
package tpm

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"

	"github.com/google/go-tpm/tpm2"
)

// Challenge holds a secret that is encrypted to an endorsement key.
type Challenge struct{ CredentialBlob, EncryptedSeed []byte }

// EndorsementKey is the public part of a TPM's RSA 2048 endorsement key.
type EndorsementKey struct {
	DER []byte // SubjectPublicKeyInfo

	public tpm2.TPMTPublic
}

// ParseEndorsementKey parses a SubjectPublicKeyInfo.
func ParseEndorsementKey(der []byte) (*EndorsementKey, error) {
	parsed, _ := x509.ParsePKIXPublicKey(der)
	key, ok := parsed.(*rsa.PublicKey)
	if !ok {
		return nil, errors.New("the endorsement key is not an RSA public key")
	}
	return endorsementKey(key)
}

// endorsementKey checks an RSA key, and fills it into the TCG's default template for endorsement keys.
func endorsementKey(key *rsa.PublicKey) (_ *EndorsementKey, err error) {
	if key.N.BitLen() != 2048 || key.N.Bit(0) == 0 || key.E != 65537 {
		return nil, errors.New("the endorsement key is not an RSA 2048 key with exponent 65537")
	}
	k := &EndorsementKey{public: tpm2.RSAEKTemplate}
	k.public.Unique = tpm2.NewTPMUPublicID(tpm2.TPMAlgRSA, &tpm2.TPM2BPublicKeyRSA{Buffer: key.N.Bytes()})
	k.DER, err = x509.MarshalPKIXPublicKey(key)
	return k, err
}

// Hash returns the SHA-256 of the key's DER, in hex.
func (k *EndorsementKey) Hash() string { return fmt.Sprintf("%x", sha256.Sum256(k.DER)) }

// Challenge encrypts a secret of at most 32 bytes, which Device.Activate recovers for the same binding.
func (k *EndorsementKey) Challenge(binding, secret []byte) (c Challenge, _ error) {
	public, _ := boundObject(binding)
	name, err := tpm2.ObjectName(&public)
	if err != nil {
		return c, err
	}
	key, err := tpm2.ImportEncapsulationKey(&k.public)
	if err != nil {
		return c, err
	}
	c.CredentialBlob, c.EncryptedSeed, err = tpm2.CreateCredential(rand.Reader, key, name.Buffer, secret)
	return c, err
}

// boundObject returns a data object whose name depends only on the binding. Nothing in it is secret.
func boundObject(binding []byte) (tpm2.TPMTPublic, tpm2.TPMTSensitive) {
	seed := make([]byte, sha256.Size)
	data := sha256.Sum256(binding)
	unique := sha256.Sum256(append(seed, data[:]...))
	public := tpm2.TPMTPublic{
		Type: tpm2.TPMAlgKeyedHash, NameAlg: tpm2.TPMAlgSHA256,
		ObjectAttributes: tpm2.TPMAObject{UserWithAuth: true, NoDA: true},
		Parameters: tpm2.NewTPMUPublicParms(tpm2.TPMAlgKeyedHash,
			&tpm2.TPMSKeyedHashParms{Scheme: tpm2.TPMTKeyedHashScheme{Scheme: tpm2.TPMAlgNull}}),
		Unique: tpm2.NewTPMUPublicID(tpm2.TPMAlgKeyedHash, &tpm2.TPM2BDigest{Buffer: unique[:]}),
	}
	return public, tpm2.TPMTSensitive{
		SensitiveType: tpm2.TPMAlgKeyedHash, SeedValue: tpm2.TPM2BDigest{Buffer: seed},
		Sensitive: tpm2.NewTPMUSensitiveComposite(tpm2.TPMAlgKeyedHash, &tpm2.TPM2BSensitiveData{Buffer: data[:]}),
	}
}

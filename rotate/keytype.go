package rotate

import (
	"context"
	"crypto"
	"errors"
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/ca"
)

// KeyTypes returns the types of key that a Rotator generates when Issue asks for one.
func KeyTypes() []string {
	return []string{
		string(ca.P256), string(ca.MLDSA65), string(ca.MLDSA87), string(ca.P384), string(ca.RSA), string(ca.Ed25519),
	}
}

// keyTypeError is the error of an issuer whose SVIDs have another type of key.
type keyTypeError interface {
	error
	KeyType() string
}

// maxKeyChanges bounds the requests of one attempt, because replicas disagree while they activate an issuer.
const maxKeyChanges = 2

// issue requests a certificate for a new key of the type that the issuer wants. If the issuer rejects the key and names
// another supported type, issue tries again with that type, at most maxKeyChanges times.
func (k *Rotator) issue(ctx context.Context) (Issued, crypto.Signer, error) {
	for changes := 0; ; changes++ {
		key, err := ca.GenerateKey(k.keyType)
		if err != nil {
			return Issued{}, nil, fmt.Errorf("generating key: %w", err)
		}
		got, err := k.config.Issue(ctx, key)
		want, ok := errors.AsType[keyTypeError](err)
		if !ok || changes == maxKeyChanges || want.KeyType() == string(k.keyType) ||
			!slices.Contains(KeyTypes(), want.KeyType()) {
			return got, key, err
		}
		k.keyType = ca.KeyType(want.KeyType())
	}
}

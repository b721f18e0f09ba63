package world

import (
	"context"
	"crypto"
	"io"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/test/memkeys"
)

// The timeouts of package kms.
const (
	keyTimeout  = 30 * time.Second
	signTimeout = 15 * time.Second
)

// keyStore is one host's connection to a KMS.
type keyStore struct {
	keys  *memkeys.Store
	route path
}

func (k keyStore) Generate(ctx context.Context, kt ca.KeyType) (string, error) {
	if err := k.route.pass(ctx, keyTimeout); err != nil {
		return "", err
	}
	return k.keys.Generate(ctx, kt)
}

func (k keyStore) Open(ctx context.Context, ref string) (crypto.Signer, error) {
	if err := k.route.pass(ctx, keyTimeout); err != nil {
		return nil, err
	}
	key, err := k.keys.Open(ctx, ref)
	if err != nil {
		return nil, err
	}
	return remoteSigner{key, k.route}, nil
}

func (k keyStore) Delete(ctx context.Context, ref string) error {
	if err := k.route.pass(ctx, keyTimeout); err != nil {
		return err
	}
	return k.keys.Delete(ctx, ref)
}

func (keyStore) Close() error { return nil }

type remoteSigner struct {
	crypto.Signer
	route path
}

func (s remoteSigner) Sign(r io.Reader, digest []byte, opts crypto.SignerOpts) ([]byte, error) {
	if err := s.route.pass(context.Background(), signTimeout); err != nil {
		return nil, err
	}
	return s.Signer.Sign(r, digest, opts)
}

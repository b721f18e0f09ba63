package kms

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	rand "crypto/rand"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/keys"
)

// laggingService refuses its one key until it has propagated. Signing takes a second longer.
type laggingService struct {
	service
	crypto.Signer
	visible time.Time
	refusal error
	keys    int
}

func (s *laggingService) missing(extra time.Duration) error {
	if time.Since(s.visible) < extra {
		return s.refusal
	}
	return nil
}

func (s *laggingService) create(context.Context, ca.KeyType) (_ string, err error) {
	s.keys++
	s.Signer, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	return "the-key", err
}

func (s *laggingService) open(context.Context, string) (crypto.Signer, error) { return s, s.missing(0) }

func (s *laggingService) Sign(r io.Reader, digest []byte, opts crypto.SignerOpts) ([]byte, error) {
	if err := s.missing(time.Second); err != nil {
		return nil, err
	}
	return s.Signer.Sign(r, digest, opts)
}

func (*laggingService) throttled(error) bool { return false }

func (s *laggingService) destroy(context.Context, string) error {
	if s.missing(0) == nil {
		s.keys--
	}
	return s.missing(0)
}

func TestGenerateWithEventualConsistency(t *testing.T) {
	for _, c := range []struct {
		lag     time.Duration
		refusal error
		keyType ca.KeyType
		want    string
		left    int
	}{
		{3 * time.Second, keys.ErrNotFound, ca.P256, "<nil>", 1},
		{5 * time.Minute, errUnsettled, ca.P256, "<nil>", 1},
		{settleTimeout + 15*time.Second, keys.ErrNotFound, ca.P256, "opening key", 0},
		{settleTimeout + 15*time.Second, errUnsettled, ca.P256, "permissions", 0},
		{0, keys.ErrNotFound, ca.P384, "instead of", 0},
		{time.Hour, keys.ErrNotFound, ca.P256, "delete the unused key the-key", 1},
		{time.Second, io.ErrUnexpectedEOF, ca.P256, "delete the unused key the-key", 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &laggingService{visible: time.Now().Add(c.lag), refusal: c.refusal}
			_, err := newStore(&URI{scheme: "awskms"}, s).Generate(t.Context(), c.keyType)
			if !strings.Contains(fmt.Sprint(err), c.want) || s.keys != c.left || (err == nil && keys.Check(s) != nil) {
				t.Errorf("%+v: %v, %d keys left", c, err, s.keys)
			}
		})
	}
}

package csr

import (
	"bytes"
	"fmt"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// EncodeRoots returns the wire form of a bundle and its migration bundles.
func EncodeRoots(b *trust.Bundle) *chanceryv1.Bundle {
	m := &chanceryv1.Bundle{TrustDomain: b.Domain().String(), Generation: b.Generation()}
	m.Roots = pki.DER(b.Roots())
	m.FollowedRoots = pki.DER(b.Followed())
	for _, k := range b.MigrationBundles() {
		roots := &chanceryv1.DomainRoots{TrustDomain: k.Domain().String(), Roots: pki.DER(k.Roots())}
		m.Kin = append(m.Kin, roots)
	}
	return m
}

// BundleSource supplies the bundle and its signer. *distribute.BundleSource implements it.
type BundleSource interface {
	// Bundle returns the current bundle.
	Bundle() (*trust.Bundle, error)
	// Signer returns the bundle signer, or why there is none. It returns the same pointer as long as the key is the
	// same.
	Signer() (*trust.BundleSigner, error)
	// KeyHistory returns the statements that lead to the signer's key.
	KeyHistory() []byte
}

// Bundles signs bundles with the bundle key. Its methods are safe for concurrent use.
type Bundles struct {
	source BundleSource
	// last is reused while the bundle, the key and the key's history are unchanged.
	last atomic.Pointer[signedBundle]
}

// signedBundle is the bundle that was signed last.
type signedBundle struct {
	bundle  *trust.Bundle
	by      *trust.BundleSigner
	message *chanceryv1.SignedBundle
}

func sameGenerationAndRoots(a, b *trust.Bundle) bool {
	return a == b || (a.Generation() == b.Generation() && a.SameRoots(b))
}

// NewBundles returns bundles that have not been signed yet.
func NewBundles(source BundleSource) *Bundles { return &Bundles{source: source} }

// Signed returns a signed bundle, or why it cannot. Agents that have pinned the key accept no unsigned one.
func (s *Bundles) Signed(b *trust.Bundle) (*chanceryv1.SignedBundle, error) {
	signer, err := s.source.Signer()
	if err != nil {
		return nil, err
	}
	history := s.source.KeyHistory()
	cached := s.last.Load()
	sameKey := cached != nil && cached.by == signer && bytes.Equal(cached.message.GetKeyHistory(), history)
	if sameKey && sameGenerationAndRoots(cached.bundle, b) {
		return cached.message, nil
	}
	roots := EncodeRoots(b)
	roots.ServersEndorsed = true // clients then require servers that the bundle key endorses
	encoded, err := proto.Marshal(roots)
	if err != nil {
		return nil, fmt.Errorf("encoding a bundle: %w", err)
	}
	if len(encoded) > trust.MaxSignedBundle { // agents would reject it
		return nil, fmt.Errorf("the bundle of %s is %d bytes long; the limit is %d",
			b.Domain(), len(encoded), trust.MaxSignedBundle)
	}
	x := signer.Sign(encoded)
	if err := signer.Err(x.Signature); err != nil {
		return nil, err
	}
	m := &chanceryv1.SignedBundle{Bundle: x.Bundle, Signature: x.Signature, Key: x.Key, KeyHistory: history}
	s.last.Store(&signedBundle{b, signer, m})
	return m, nil
}

// Newest returns the current bundle with its signature.
func (s *Bundles) Newest() (*chanceryv1.SignedBundle, error) {
	b, err := s.source.Bundle()
	if err != nil {
		return nil, err
	}
	return s.Signed(b)
}

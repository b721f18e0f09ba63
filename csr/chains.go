package csr

import (
	"crypto/x509"
	"encoding/base64"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// Chains holds what all responses of one issuer share, in the formats of both APIs. It is encoded once for each issuer,
// and is immutable.
type Chains struct {
	issuer *ca.Issuer
	ski    string          // the issuer's ID
	calls  *evidence.Calls // counts the calls in progress that use this issuer
	pem    []string        // for Istio's API: an element for each intermediate, then one with all roots
	der    [][]byte        // for the native API: the intermediates
	bundle *chanceryv1.Bundle
}

// ChainCache keeps the Chains of the issuer that was used last. Its zero value is empty.
type ChainCache struct{ p atomic.Pointer[Chains] }

// Of returns the Chains of an issuer. The ledger l supplies the counter of the issuer's calls.
func (c *ChainCache) Of(i *ca.Issuer, l *evidence.Ledger) *Chains {
	if r := c.p.Load(); r != nil && r.issuer == i {
		return r
	}
	r := &Chains{issuer: i, ski: i.SKI(), calls: l.InFlight.Calls(i.SKI(), i.Bundle().Generation()),
		bundle: EncodeRoots(i.Bundle())}
	r.der = pki.DER(i.Chain())
	chain, roots := i.ChainAndRoots()
	r.pem = collect.Map(chain, func(x *x509.Certificate) string { return string(trust.EncodeCertificates(x)) })
	r.pem = append(r.pem, string(trust.EncodeCertificates(roots...)))
	c.p.Store(r)
	return r
}

// Issuer returns the issuer.
func (r *Chains) Issuer() *ca.Issuer { return r.issuer }

// Calls returns the counter of the calls in progress that use the issuer. Rotations wait for those calls.
func (r *Chains) Calls() *evidence.Calls { return r.calls }

// Leave removes a finished call from that counter.
func (r *Chains) Leave() { r.calls.Leave() }

// Leaf returns the ledger's record of a certificate.
func (r *Chains) Leaf(c *ca.Certificate) evidence.Leaf {
	return evidence.Leaf{Issuer: r.ski, Serial: c.Serial, Generation: r.bundle.GetGeneration(), NotAfter: c.NotAfter}
}

// Bundle returns the roots. Callers must not change it.
func (r *Chains) Bundle() *chanceryv1.Bundle { return r.bundle }

// Istio returns the chain of a leaf, which is given in DER, as Istio's clients expect it: a PEM element for each
// certificate, and a last one with all roots.
func (r *Chains) Istio(leaf []byte) []string {
	return append(append(make([]string, 0, len(r.pem)+1), encodePEM(leaf)), r.pem...)
}

// encodePEM encodes a certificate exactly as encoding/pem does, but avoids that package's streams and their buffers.
func encodePEM(der []byte) string {
	const perLine = 48 // bytes, which make 64 characters
	var text strings.Builder
	var line [64]byte
	text.Grow(64 + len(der)*4/3 + len(der)/perLine + 4)
	text.WriteString("-----BEGIN CERTIFICATE-----\n")
	for chunk := range slices.Chunk(der, perLine) {
		text.Write(base64.StdEncoding.AppendEncode(line[:0], chunk))
		text.WriteByte('\n')
	}
	text.WriteString("-----END CERTIFICATE-----\n")
	return text.String()
}

// Native returns the chain of a leaf in DER, without the roots.
func (r *Chains) Native(leaf []byte) [][]byte {
	return append([][]byte{leaf}, r.der...)
}

package world

import (
	"bytes"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
)

// This file judges SVIDs as a workload would. It uses none of the product's code.

// The reasons for which a workload rejects an SVID.
var (
	ErrNoSVID      = errors.New("no SVID")
	ErrExpired     = errors.New("not valid now")
	ErrUnknownRoot = errors.New("unknown root")
	ErrNoCRL       = errors.New("no current CRL of its issuer")
	ErrRevoked     = errors.New("revoked")
	ErrUnknownKey  = errors.New("unknown JWT key")
)

// X509View is one response of FetchX509SVID.
type X509View struct {
	Chain []*x509.Certificate
	Key   []byte                         // PKCS #8
	Roots map[string][]*x509.Certificate // by trust domain
	CRLs  []*x509.RevocationList

	LeafSince time.Time // when the workload first got this certificate
	Received  time.Time // when it got this response
}

func parseX509(r *workload.X509SVIDResponse) (v *X509View, err error) {
	if len(r.GetSvids()) == 0 {
		return nil, errors.New("a response of FetchX509SVID has no SVID")
	}
	svid := r.GetSvids()[0]
	v = &X509View{Key: svid.GetX509SvidKey(), Roots: map[string][]*x509.Certificate{}}
	v.Chain, err = x509.ParseCertificates(svid.GetX509Svid())
	if err != nil {
		return nil, err
	}
	bundles := map[string][]byte{svid.GetSpiffeId(): svid.GetBundle()}
	for id, der := range r.GetFederatedBundles() {
		bundles[id] = der
	}
	for id, der := range bundles {
		roots, err := x509.ParseCertificates(der)
		if err != nil {
			return nil, err
		}
		v.Roots[domainOf(id)] = roots
	}
	for _, der := range r.GetCrl() {
		crl, err := x509.ParseRevocationList(der)
		if err != nil {
			return nil, err
		}
		v.CRLs = append(v.CRLs, crl)
	}
	return v, nil
}

func domainOf(id string) string {
	domain, _, _ := strings.Cut(strings.TrimPrefix(id, "spiffe://"), "/")
	return domain
}

// Leaf returns the workload's own certificate.
func (v *X509View) Leaf() *x509.Certificate { return v.Chain[0] }

// ID returns the workload's own SPIFFE ID.
func (v *X509View) ID() *url.URL { return v.Leaf().URIs[0] }

// OwnRoots returns the roots of the workload's own trust domain.
func (v *X509View) OwnRoots() []*x509.Certificate { return v.Roots[v.ID().Host] }

// RootOf returns the nearest root under which the workload trusts a chain, or nil.
func (v *X509View) RootOf(chain []*x509.Certificate) *x509.Certificate {
	for i, c := range chain[1:] {
		if !signed(chain[i], c) {
			return nil
		}
	}
	for _, c := range chain {
		for _, root := range v.Roots[chain[0].URIs[0].Host] {
			if signed(c, root) {
				return root
			}
		}
	}
	return nil
}

// ValidatesAsSent reports whether each certificate is signed by the next, and the last by a root. Unlike RootOf, it
// tries no shorter path, as java-spiffe does not.
func (v *X509View) ValidatesAsSent(chain []*x509.Certificate) bool {
	signedLast := func(root *x509.Certificate) bool { return signed(chain[len(chain)-1], root) }
	return v.RootOf(chain) != nil && slices.ContainsFunc(v.Roots[chain[0].URIs[0].Host], signedLast)
}

// Trusts is like Accepts, for a workload that checks no CRLs.
func (v *X509View) Trusts(chain []*x509.Certificate) error {
	if v == nil || len(chain) == 0 {
		return ErrNoSVID
	}
	if slices.ContainsFunc(chain, func(c *x509.Certificate) bool { return !Valid(c) }) {
		return ErrExpired
	}
	if root := v.RootOf(chain); root == nil || !Valid(root) {
		return ErrUnknownRoot
	}
	return nil
}

// Accepts returns an error unless the workload accepts a peer's chain. It applies CRLs as Envoy does: once it has any,
// the leaf's issuer must have a current one that does not list the leaf.
func (v *X509View) Accepts(chain []*x509.Certificate) error {
	if err := v.Trusts(chain); err != nil || len(v.CRLs) == 0 {
		return err
	}
	leaf := chain[0]
	issuer := v.RootOf(chain)
	now := time.Now()
	if len(chain) > 1 {
		issuer = chain[1]
	}
	err := ErrNoCRL
	for _, crl := range v.CRLs {
		current := !now.Before(crl.ThisUpdate) && !now.After(crl.NextUpdate)
		if !current || !bytes.Equal(crl.AuthorityKeyId, leaf.AuthorityKeyId) || !signedCRL(crl, issuer) {
			continue
		}
		for _, e := range crl.RevokedCertificateEntries {
			if e.SerialNumber.Cmp(leaf.SerialNumber) == 0 {
				return ErrRevoked
			}
		}
		err = nil
	}
	return err
}

// Valid reports whether a certificate is within its validity period.
func Valid(c *x509.Certificate) bool {
	now := time.Now()
	return !now.Before(c.NotBefore) && !now.After(c.NotAfter)
}

// AcceptEachOther returns an error unless each workload accepts each one's X.509-SVID.
func AcceptEachOther(all ...*Workload) error {
	for _, client := range all {
		for _, server := range all {
			own := client.X509()
			if own == nil {
				return fmt.Errorf("%s has %w", client, ErrNoSVID)
			}
			if err := server.X509().Accepts(own.Chain); err != nil {
				return fmt.Errorf("%s rejects %s: %w", server, client, err)
			}
		}
	}
	return nil
}

// verified remembers whether a signature is valid under a key, because the checks repeat often.
var verified sync.Map

func verifiedOnce(signature, key []byte, verify func() error) bool {
	id := [2]string{string(signature), string(key)}
	ok, known := verified.Load(id)
	if !known {
		ok = verify() == nil
		verified.Store(id, ok)
	}
	return ok.(bool)
}

func signed(c, by *x509.Certificate) bool {
	return bytes.Equal(c.RawIssuer, by.RawSubject) &&
		verifiedOnce(c.Signature, by.RawSubjectPublicKeyInfo, func() error { return c.CheckSignatureFrom(by) })
}

func signedCRL(crl *x509.RevocationList, by *x509.Certificate) bool {
	return verifiedOnce(crl.Signature, by.RawSubjectPublicKeyInfo, func() error { return crl.CheckSignatureFrom(by) })
}

// JWTKeys is one response of FetchJWTBundles, by trust domain.
type JWTKeys map[string]jose.JSONWebKeySet

func parseJWTKeys(r *workload.JWTBundlesResponse) (*JWTKeys, error) {
	all := JWTKeys{}
	for id, data := range r.GetBundles() {
		var set jose.JSONWebKeySet
		if err := json.Unmarshal(data, &set); err != nil {
			return nil, err
		}
		all[domainOf(id)] = set
	}
	return &all, nil
}

// JWT is a JWT-SVID.
type JWT struct {
	jwt.Claims
	KeyID string

	text  string
	token *jwt.JSONWebToken
}

// ParseJWT parses a JWT-SVID without verifying it.
func ParseJWT(text string) (*JWT, error) {
	token, err := jwt.ParseSigned(text, []jose.SignatureAlgorithm{jose.ES256, jose.ES384, jose.RS256})
	if err != nil {
		return nil, err
	}
	t := &JWT{KeyID: token.Headers[0].KeyID, text: text, token: token}
	return t, token.UnsafeClaimsWithoutVerification(&t.Claims)
}

// Accepts returns an error unless the keys verify a JWT-SVID that has not expired.
func (k *JWTKeys) Accepts(t *JWT) error {
	if time.Now().After(t.Expiry.Time()) {
		return ErrExpired
	}
	if k != nil {
		set := (*k)[domainOf(t.Subject)]
		for _, key := range set.Key(t.KeyID) {
			if verifiedOnce([]byte(t.text), []byte(key.KeyID), func() error { return t.token.Claims(key.Key) }) {
				return nil
			}
		}
	}
	return ErrUnknownKey
}

package ca

import (
	"cmp"
	"context"
	"crypto"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/tbs"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// Default lifetimes of roots and issuers.
const (
	DefaultRootTTL   = 10 * 365 * 24 * time.Hour
	DefaultIssuerTTL = 7 * 24 * time.Hour
)

// CreateConfig configures Create.
type CreateConfig struct {
	Domain    trust.Domain
	KeyType   KeyType       // of both keys; default p256. See IssuerType for ML-DSA
	RootTTL   time.Duration // default 10 years
	IssuerTTL time.Duration // default 7 days
	LogID     uint32
	Log       *audit.Log
	Requester audit.Requester
	// RootKey and IssuerKey are used if they are set; else new keys are made in memory.
	RootKey, IssuerKey crypto.Signer
	// RootBackdate makes the root valid from that much earlier, for a clock that may be ahead.
	RootBackdate time.Duration
}

// Created is a new root and an issuer under it, with their private keys.
type Created struct {
	Root, Issuer       *x509.Certificate
	RootKey, IssuerKey crypto.Signer
}

// Create creates a self-signed root and an issuer under it. Both go through Prepare and Issue, like every certificate.
// A root is created only on request, never because a store is empty.
func Create(ctx context.Context, c CreateConfig) (*Created, error) {
	c.KeyType = cmp.Or(c.KeyType, P256)
	c.RootTTL = cmp.Or(c.RootTTL, DefaultRootTTL)
	c.IssuerTTL = cmp.Or(c.IssuerTTL, DefaultIssuerTTL)
	if c.IssuerTTL > c.RootTTL {
		return nil, fmt.Errorf("issuer lifetime %s exceeds the root lifetime %s",
			text.FlagValue(c.IssuerTTL), text.FlagValue(c.RootTTL))
	}
	rootKey, err := keyOr(c.RootKey, c.KeyType)
	if err != nil {
		return nil, fmt.Errorf("generating root key: %w", err)
	}
	issuerKey, err := keyOr(c.IssuerKey, IssuerType(c.KeyType))
	if err != nil {
		return nil, fmt.Errorf("generating issuer key: %w", err)
	}
	now := time.Now()
	profile := rootProfile(c.RootTTL)
	profile.backdate += max(c.RootBackdate, 0)
	self, err := NewSelfIssuer(SelfConfig{
		Domain: c.Domain, Key: rootKey, CommonName: "root", NotBefore: now.Add(-profile.backdate),
		NotAfter: now.Add(c.RootTTL).Truncate(time.Second), LogID: c.LogID, Log: c.Log,
	})
	if err != nil {
		return nil, err
	}
	root, err := self.issueCA(ctx, profile, rootKey.Public(), "root", -1, c.Requester)
	if err != nil {
		return nil, fmt.Errorf("creating root: %w", err)
	}
	issuer, err := self.SignIssuer(ctx, issuerKey.Public(), c.IssuerTTL, c.Requester)
	if err != nil {
		return nil, err
	}
	return &Created{Root: root, Issuer: issuer, RootKey: rootKey, IssuerKey: issuerKey}, nil
}

func keyOr(key crypto.Signer, kt KeyType) (crypto.Signer, error) {
	if key != nil {
		return key, nil
	}
	return GenerateKey(kt)
}

// SelfConfig describes a root that does not exist yet.
type SelfConfig struct {
	Domain              trust.Domain
	Key                 crypto.Signer
	CommonName          string // as in CARequest
	NotBefore, NotAfter time.Time
	LogID               uint32
	Log                 *audit.Log // nil for one that only drafts
}

// NewSelfIssuer returns an issuer for a root that does not exist yet: it signs its own certificate first.
func NewSelfIssuer(c SelfConfig) (*Issuer, error) {
	alg, err := algorithmOf(c.Key.Public())
	if err != nil {
		return nil, err
	}
	spki, err := x509.MarshalPKIXPublicKey(c.Key.Public())
	if err != nil {
		return nil, fmt.Errorf("encoding root key: %w", err)
	}
	ski, err := tbs.KeyID(spki)
	if err != nil {
		return nil, err
	}
	name, err := signingName(&CARequest{Domain: c.Domain, CommonName: c.CommonName}, ski)
	if err != nil {
		return nil, err
	}
	return &Issuer{
		domain: c.Domain, name: name, ski: ski, key: c.Key, algorithm: alg, notBefore: c.NotBefore,
		notAfter: c.NotAfter,
		pathLen:  -1, logID: c.LogID, log: c.Log,
	}, nil
}

// IssuerType returns the default key type of an issuer of classical SVIDs. It is the root's type, except P-256 under
// ML-DSA, because an ML-DSA issuer would add over 5 kB to each chain.
func IssuerType(root KeyType) KeyType {
	if root.PostQuantum() {
		return P256
	}
	return root
}

// NewIssuer makes an issuer under i, which is a root, with a new key of IssuerType.
func (i *Issuer) NewIssuer(
	ctx context.Context, ttl time.Duration, who audit.Requester,
) (*x509.Certificate, crypto.Signer, error) {
	kt, err := TypeOf(i.key.Public())
	if err != nil {
		return nil, nil, err
	}
	key, err := GenerateKey(IssuerType(kt))
	if err != nil {
		return nil, nil, fmt.Errorf("generating issuer key: %w", err)
	}
	cert, err := i.SignIssuer(ctx, key.Public(), ttl, who)
	if err != nil {
		return nil, nil, err
	}
	return cert, key, nil
}

// SignIssuer certifies an existing key as an issuer under the root i. The issuer can sign only leaves.
func (i *Issuer) SignIssuer(
	ctx context.Context, pub crypto.PublicKey, ttl time.Duration, who audit.Requester,
) (*x509.Certificate, error) {
	return i.SignSubordinate(ctx, pub, IssuerTerms{TTL: ttl}, who)
}

// IssuerTerms are the limits of a new issuer.
type IssuerTerms struct {
	TTL     time.Duration // clamped to the expiry of the signer's chain
	PathLen int           // how many CAs may follow; 0 = it signs leaves only
}

// SignSubordinate is SignIssuer for an issuer that may have CAs below it.
func (i *Issuer) SignSubordinate(
	ctx context.Context, pub crypto.PublicKey, terms IssuerTerms, who audit.Requester,
) (*x509.Certificate, error) {
	cert, err := i.issueCA(ctx, issuerProfile(terms.TTL), pub, "issuer", terms.PathLen, who)
	if err != nil {
		return nil, fmt.Errorf("creating issuer: %w", err)
	}
	return cert, nil
}

// CrossSign certifies the subject and key of another root of the same trust domain, for as long as both are valid.
func (i *Issuer) CrossSign(ctx context.Context, root *x509.Certificate, who audit.Requester) (*x509.Certificate, error) {
	r := &CARequest{
		Domain: i.domain, CommonName: "cross", Existing: root, PathLen: max(i.pathLen-1, -1),
		NotBefore: clock.Later(i.notBefore, root.NotBefore), NotAfter: i.notAfter,
	}
	r.NotAfter = clock.Earlier(r.NotAfter, root.NotAfter)
	return i.signCA(ctx, signingProfile("cross", RootTTLLimit), Request{PublicKey: root.PublicKey, Requester: who, CA: r})
}

// issueCA signs a CA certificate for a key in the issuer's trust domain. name is the start of its common name.
func (i *Issuer) issueCA(
	ctx context.Context, p *Profile, pub crypto.PublicKey, name string, pathLen int, who audit.Requester,
) (*x509.Certificate, error) {
	return i.signCA(ctx, p, Request{
		PublicKey: pub, Requester: who, CA: &CARequest{Domain: i.domain, CommonName: name, PathLen: pathLen},
	})
}

func (i *Issuer) signCA(ctx context.Context, p *Profile, r Request) (*x509.Certificate, error) {
	token, err := i.Prepare(p, r)
	if err != nil {
		return nil, err
	}
	cert, err := i.Issue(ctx, token)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(cert.DER)
}

// signing turns a leaf template into one of a signing certificate.
func signing(t *tbs.Template, r *CARequest) (err error) {
	t.CA = true
	t.PathLen = r.PathLen
	t.URI = r.Domain.URI()
	t.KeyUsage = x509.KeyUsageCertSign | x509.KeyUsageCRLSign
	if r.Existing != nil {
		t.Subject = r.Existing.RawSubject
		t.SKI = pki.KeyID(r.Existing)
		return r.crossable()
	}
	t.Subject, err = signingName(r, t.SKI)
	return err
}

// within returns the requested validity period, or an error if it exceeds the issuer's.
func (r *CARequest) within(i *Issuer, notBefore time.Time) (time.Time, time.Time, error) {
	if !r.NotBefore.IsZero() {
		notBefore = r.NotBefore
	}
	switch {
	case notBefore.Before(i.notBefore):
		return notBefore, r.NotAfter, fmt.Errorf("certificate would be valid from %s, before its issuer is (%s)",
			text.Time(notBefore), text.Time(i.notBefore))
	case r.NotAfter.After(i.notAfter):
		return notBefore, r.NotAfter, fmt.Errorf(
			"certificate would expire at %s, after its issuer's chain expires at %s",
			text.Time(r.NotAfter), text.Time(i.notAfter))
	}
	return notBefore, r.NotAfter, nil
}

// crossable returns an error if an existing authority cannot be cross-certified.
func (r *CARequest) crossable() error {
	c := r.Existing
	if err := pki.CheckCA(c, c.NotBefore); err != nil {
		return fmt.Errorf("certificate %q: %w", c.Subject, err)
	}
	for _, u := range c.URIs {
		if u.String() != r.Domain.URI() {
			return fmt.Errorf(
				"certificate %q belongs to %s, not to trust domain %s; trust domains never share an authority",
				c.Subject, u, r.Domain)
		}
	}
	for _, e := range c.Extensions {
		if e.Id.Equal(oidNameConstraints) {
			return fmt.Errorf("certificate %q has name constraints, which a cross-certificate would remove", c.Subject)
		}
	}
	limited := c.BasicConstraintsValid && c.MaxPathLen >= 0
	asksForMore := r.PathLen < 0 || r.PathLen > c.MaxPathLen
	if limited && asksForMore {
		return fmt.Errorf("certificate %q has path length %d, which a cross-certificate must not increase",
			c.Subject, c.MaxPathLen)
	}
	return nil
}

var oidNameConstraints = asn1.ObjectIdentifier{2, 5, 29, 30}

// signingName returns a subject that no other signing certificate has: path building among many roots of one name
// tries them all, and common verifiers give up after a hundred signatures.
func signingName(r *CARequest, ski []byte) ([]byte, error) {
	name := pkix.Name{
		Organization: []string{r.Domain.String()},
		CommonName:   pki.CAName(r.CommonName, ski),
	}
	if len(r.Domain.String()) > 64 { // RFC 5280 appendix A.1, ub-organization-name
		name.Organization = nil
	}
	der, err := asn1.Marshal(name.ToRDNSequence())
	if err != nil {
		return nil, fmt.Errorf("encoding subject: %w", err)
	}
	return der, nil
}

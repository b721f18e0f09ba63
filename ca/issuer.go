package ca

import (
	"cmp"
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/mldsa"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/lint"
	"github.com/chancery-project/chancery/ca/tbs"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// Errors that callers distinguish. All others are internal errors.
var (
	// ErrKey means that the public key's type is not accepted.
	ErrKey = errors.New("key refused")
	// ErrName means that this profile or issuer does not issue the identity.
	ErrName = errors.New("name refused")
	// ErrNotReady means that nothing can be issued now, for example because the issuer has expired or the log cannot be
	// written.
	ErrNotReady = errors.New("not ready to issue")
)

// Log IDs are 31 bits with a non-zero top byte, so that every serial has exactly 20 octets.
const (
	MinLogID = 1 << 24
	MaxLogID = 1<<31 - 1
)

// tokenLifetime bounds the time between Prepare and Issue; what was validated then should still hold.
const tokenLifetime = time.Minute

// Issuer signs certificates of one trust domain with one key. It is immutable; a rotation makes a new one.
type Issuer struct {
	domain    trust.Domain
	name      []byte // DER of the issuing certificate's subject
	ski       []byte
	key       crypto.Signer
	algorithm tbs.Algorithm
	cert      *x509.Certificate
	chain     []*x509.Certificate // path without the root
	served    []*x509.Certificate // chain, then the cross-certificates
	path      []*x509.Certificate // from cert to the root, with both
	bundle    *trust.Bundle
	notBefore time.Time
	notAfter  time.Time // the earliest expiry in the chain, root included
	pathLen   int       // how many CAs may follow it; negative for no limit
	logID     uint32
	log       *audit.Log
	svids     KeyType // see SVIDKeyType; empty for P256
	ownCross  bool
}

// IssuerConfig configures NewIssuer.
type IssuerConfig struct {
	Domain trust.Domain
	Key    crypto.Signer
	Chain  []*x509.Certificate // the issuing certificate first, then others up to the root, which may be left out
	Bundle *trust.Bundle       // the roots that verifiers have
	LogID  uint32              // MinLogID to MaxLogID; the prefix of every serial
	Log    *audit.Log
	// Root is the key ID, in hex, of the root to use if Chain leads to several. Optional.
	Root string
	// Cross holds cross-certificates of that root, which are sent after the chain. The caller has validated them.
	Cross []*x509.Certificate
	// OwnCross is set if this CA has made them itself; see Issuer.ChainAndRoots.
	OwnCross bool
	// SVIDKeyType is the ML-DSA type that the issuer certifies besides those of a profile. Empty for none.
	SVIDKeyType KeyType
}

// NewIssuer checks the parts against each other: the key is the certificate's, the certificate may sign, the chain
// verifies against the bundle at this time. Errors say which part is wrong.
func NewIssuer(c IssuerConfig) (*Issuer, error) {
	if len(c.Chain) == 0 {
		return nil, errors.New("no issuing certificate")
	}
	if c.LogID < MinLogID || c.LogID > MaxLogID {
		return nil, fmt.Errorf("log ID %d is not between %d and %d", c.LogID, MinLogID, MaxLogID)
	}
	if c.SVIDKeyType != "" && c.SVIDKeyType != P256 && !c.SVIDKeyType.PostQuantum() {
		return nil, fmt.Errorf("SVID key type %q is not p256, mldsa65 or mldsa87", c.SVIDKeyType)
	}
	cert := c.Chain[0]
	if !trust.SameKey(cert.PublicKey, c.Key.Public()) {
		return nil, fmt.Errorf("the private key does not belong to the issuing certificate %q", cert.Subject)
	}
	alg, err := algorithmOf(cert.PublicKey)
	if err != nil {
		return nil, err
	}
	roots := c.Bundle.All()
	if slices.ContainsFunc(roots, func(r *x509.Certificate) bool { return pki.ID(r) == c.Root }) {
		roots = slices.DeleteFunc(slices.Clone(roots), func(r *x509.Certificate) bool { return pki.ID(r) != c.Root })
	}
	path, err := pki.Verify(c.Chain, roots, pki.Names{TrustDomain: c.Domain.String()}, time.Now())
	if err != nil {
		return nil, err
	}
	// verifiers would reject its leaves
	if of := c.Bundle.Of(c.Domain); of == nil || !slices.ContainsFunc(of.Roots(), path[len(path)-1].Equal) {
		return nil, fmt.Errorf("issuing certificate %q: its root %q does not belong to trust domain %s",
			cert.Subject, path[len(path)-1].Subject, c.Domain)
	}
	i := &Issuer{
		domain: c.Domain, name: cert.RawSubject, ski: pki.KeyID(cert), key: c.Key, algorithm: alg, cert: cert,
		bundle: c.Bundle, path: path,
		chain: path[:len(path)-1], notBefore: cert.NotBefore, notAfter: path[0].NotAfter, pathLen: -1, logID: c.LogID,
		log: c.Log, svids: c.SVIDKeyType, ownCross: c.OwnCross,
	}
	i.served = append(slices.Clip(i.chain), c.Cross...)
	for above, x := range path {
		i.notAfter = clock.Earlier(i.notAfter, x.NotAfter)
		limited := x.BasicConstraintsValid && x.MaxPathLen >= 0
		tightest := i.pathLen < 0 || x.MaxPathLen-above < i.pathLen
		if limited && tightest {
			i.pathLen = x.MaxPathLen - above
		}
	}
	return i, nil
}

// Domain returns the trust domain whose identities the issuer signs.
func (i *Issuer) Domain() trust.Domain { return i.domain }

// Chain returns the issuing certificate and its intermediates, without the root, followed by any cross-certificates of
// the root. The first part is empty if the root issues directly. Chain and Bundle are always from the same snapshot.
func (i *Issuer) Chain() []*x509.Certificate { return i.served }

// ChainAndRoots returns Chain and the roots of this CA's trust domains, for a client that sends both to its peers, as
// Istio's agent does. GnuTLS refuses that list if a cross-certificate's signer is in it, or if another root comes
// before the issuer's. A cross-certificate that no admin has supplied must not break such a peer.
func (i *Issuer) ChainAndRoots() (chain, roots []*x509.Certificate) {
	roots = i.bundle.ForPeers().All()
	own := i.path[len(i.path)-1]
	if !i.ownCross || len(i.served) == len(i.chain) {
		return i.served, roots
	}
	if pki.HasID(roots, i.served[len(i.chain)].AuthorityKeyId) {
		return i.chain, roots
	}
	return i.served, append([]*x509.Certificate{own}, slices.DeleteFunc(slices.Clone(roots), own.Equal)...)
}

// Path returns the certificates from the issuing one to its root, including both. Callers must not change it.
func (i *Issuer) Path() []*x509.Certificate { return i.path }

// Certificate returns the issuing certificate, also where it is a root.
func (i *Issuer) Certificate() *x509.Certificate { return i.cert }

// Bundle returns the roots that verify what the issuer signs.
func (i *Issuer) Bundle() *trust.Bundle { return i.bundle }

// SVIDKeyType returns the ML-DSA type of this issuer's SVIDs, or P256 if they are classical. A profile chooses among
// the classical types.
func (i *Issuer) SVIDKeyType() KeyType { return cmp.Or(i.svids, P256) }

// NotAfter returns the earliest expiry in the issuer's chain, root included.
func (i *Issuer) NotAfter() time.Time { return i.notAfter }

// Until returns a copy of i whose certificates expire by end at the latest.
func (i *Issuer) Until(end time.Time) *Issuer {
	bounded := *i
	if end = end.Truncate(time.Second); end.Before(i.notAfter) {
		bounded.notAfter = end
	}
	return &bounded
}

// SKI returns the issuing certificate's subject key identifier in hex; the authority document names issuers by it.
func (i *Issuer) SKI() string { return hex.EncodeToString(i.ski) }

// Token is the right to one signature, given by Prepare after validation, lint and log. It can be redeemed once, at
// the issuer that gave it, within a minute.
type Token struct {
	issuer   *Issuer
	message  []byte // the to-be-signed bytes
	intent   *audit.Record
	notAfter time.Time
	made     time.Time
	crl      bool // for a CRL, not a certificate
	used     atomic.Bool
}

// check verifies a certificate against its issuer, as a peer would.
func (c *Certificate) check() error {
	cert, err := x509.ParseCertificate(c.DER)
	if err != nil {
		return err
	}
	return c.Issuer.algorithm.Check(c.Issuer.key.Public(), cert.RawTBSCertificate, cert.Signature)
}

// Certificate is an issued certificate with the issuer that signed it.
type Certificate struct {
	DER      []byte
	Serial   string // hex
	NotAfter time.Time
	Issuer   *Issuer
}

// Prepare validates the request, builds and lints the certificate, and durably writes the intent to the audit log.
// Errors that are not internal wrap ErrKey, ErrName or ErrNotReady.
func (i *Issuer) Prepare(p *Profile, r Request) (*Token, error) {
	d, err := i.draft(p, &r)
	if err != nil {
		return nil, err
	}
	return d.Prepare()
}

// Issue redeems a token: it signs the exact bytes that Prepare linted, and logs the result without waiting for a sync.
// A crash can therefore leave an intent without a result, which readers must count as issued.
func (i *Issuer) Issue(_ context.Context, t *Token) (*Certificate, error) {
	if t.crl {
		return nil, errors.New("the token is for a CRL")
	}
	der, err := i.redeem(t)
	if err != nil {
		return nil, err
	}
	return &Certificate{DER: der, Serial: t.intent.Serial, NotAfter: t.notAfter, Issuer: i}, nil
}

// redeem uses up a token and signs its bytes.
func (i *Issuer) redeem(t *Token) ([]byte, error) {
	switch {
	case t.issuer != i:
		return nil, errors.New("the token belongs to another issuer")
	case t.used.Swap(true):
		return nil, errors.New("the token was already used")
	case time.Since(t.made) > tokenLifetime:
		return nil, fmt.Errorf("the token is older than %s", tokenLifetime)
	}
	result := audit.Record{Event: audit.Issued, Serial: t.intent.Serial, SPIFFEID: t.intent.SPIFFEID}
	if t.crl {
		result.Profile = t.intent.Profile
		result.Issuer = t.intent.Issuer
		result.Detail = t.intent.Detail
	}
	der, err := i.sign(t.message)
	if err != nil {
		result.Event = audit.Failed
		result.Reason = "SIGNING_FAILED"
		result.Detail = err.Error()
		what := "certificate " + t.intent.Serial
		if t.crl {
			what = t.intent.Detail
		}
		// ErrNotReady sends the caller to another replica, which may still reach the key.
		return nil, errors.Join(fmt.Errorf("%w: signing %s: %w", ErrNotReady, what, err), i.log.AppendAsync(result))
	}
	sum := sha256.Sum256(der)
	result.CertHash = hex.EncodeToString(sum[:])
	if !t.crl {
		result.Certificate = der
	}
	if err := i.log.AppendAsync(result); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNotReady, err)
	}
	return der, nil
}

func (i *Issuer) sign(message []byte) ([]byte, error) {
	sig, err := crypto.SignMessage(i.key, rand.Reader, message, i.algorithm.Hash)
	if err != nil {
		return nil, err
	}
	if !inProcess(i.key) {
		if err := i.algorithm.Check(i.key.Public(), message, sig); err != nil {
			return nil, err
		}
	}
	return tbs.Assemble(message, i.algorithm.ID, sig)
}

// inProcess reports whether a key is a standard library key in this process's memory, possibly wrapped by package keys.
// Verifying each of its signatures would add a fifth to a request, so only the Sampler and the agents do. Signatures
// from another program or device are always verified before they are returned.
func inProcess(key crypto.Signer) bool {
	switch k := key.(type) {
	case *ecdsa.PrivateKey, ed25519.PrivateKey, *rsa.PrivateKey, *mldsa.PrivateKey:
		return true
	case interface{ InProcess() bool }:
		return k.InProcess()
	}
	return false
}

// build encodes and lints a certificate. It returns the to-be-signed bytes, their parsed contents and the key's type.
func (i *Issuer) build(p *Profile, r *Request, now time.Time) ([]byte, *lint.Contents, KeyType, error) {
	kt, err := TypeOf(r.PublicKey)
	if err != nil {
		return nil, nil, "", fmt.Errorf("%w: %w", ErrKey, err)
	}
	t, err := i.template(p, r, kt, now)
	if err != nil {
		return nil, nil, "", err
	}
	message, err := t.Marshal()
	if err != nil {
		return nil, nil, "", fmt.Errorf("encoding certificate: %w", err)
	}
	contents, err := lint.Read(message)
	if err != nil {
		return nil, nil, "", fmt.Errorf("the certificate to sign does not parse: %w", err)
	}
	if err := i.subject(contents, p, r, t.SPKI, now).Run(); err != nil {
		return nil, nil, "", err
	}
	return message, contents, kt, nil
}

// subject returns the input of the lints.
func (i *Issuer) subject(c *lint.Contents, p *Profile, r *Request, spki []byte, now time.Time) *lint.Subject {
	s := &lint.Subject{
		Contents: c, Now: now, CA: p.ca, MaxTTL: p.maxTTL, IssuerName: i.name, IssuerSKI: i.ski,
		IssuerAlgorithm: i.algorithm.ID,
		IssuerNotAfter:  i.notAfter, IssuerPathLen: i.pathLen,
		RequestedID: r.ID.String(), RequestedSPKI: spki, RequestedDNS: len(r.DNSNames), RequestedIPs: len(r.IPs),
		RequestedFirstDNS: r.DNSIdentity, RequestedDNSNames: r.DNSNames, RequestedCommonName: i.commonName(p, r),
		RequestedOnlyUsage: r.OnlyUsage,
	}
	if r.DNSIdentity != "" {
		s.RequestedDNS++
	}
	if r.CA != nil {
		s.RequestedID = r.CA.Domain.URI()
		s.Existing = r.CA.Existing
	}
	return s
}

func (i *Issuer) template(p *Profile, r *Request, kt KeyType, now time.Time) (*tbs.Template, error) {
	if err := p.allows(r, kt, i.svids); err != nil {
		return nil, err
	}
	if r.CA == nil && r.ID.Domain() != i.domain {
		return nil, fmt.Errorf("%w: %s is not in trust domain %s", ErrName, r.ID, i.domain)
	}
	notBefore, notAfter, err := i.validity(p, r, now)
	if err == nil && r.DNSIdentity != "" {
		err = i.permits(r.DNSIdentity, now)
	}
	if err == nil && p.workloadNames {
		err = i.CheckNames(r.DNSNames, r.CommonName)
	}
	if err != nil {
		return nil, err
	}
	spki, err := tbs.Key(r.PublicKey)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrKey, err)
	}
	ski, err := tbs.KeyID(spki)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrKey, err)
	}
	t := &tbs.Template{
		Serial: i.serial(), Algorithm: i.algorithm.ID, Issuer: i.name, Subject: tbs.Name(i.commonName(p, r)),
		NotBefore: notBefore, NotAfter: notAfter, SPKI: spki, SKI: ski, AKI: i.ski,
		KeyUsage: x509.KeyUsageDigitalSignature, URI: r.ID.String(), DNS: r.DNSNames, IPs: r.IPs,
		FirstDNS: r.DNSIdentity, OnlyUsage: r.OnlyUsage,
	}
	if kt == RSA && p.keyEncipherment {
		t.KeyUsage |= x509.KeyUsageKeyEncipherment
	}
	if r.CA != nil {
		err = signing(t, r.CA)
	}
	if r.Attestation != nil && err == nil {
		t.Description, err = r.Attestation.marshal()
	}
	return t, err
}

// validity returns a certificate's validity period. A requested lifetime is clamped to the issuer's chain. The explicit
// dates of a CA certificate are used exactly or rejected.
func (i *Issuer) validity(p *Profile, r *Request, now time.Time) (notBefore, notAfter time.Time, err error) {
	notBefore = now.Add(-p.backdate).Truncate(time.Second)
	notAfter = now.Add(p.Lifetime(r.TTL)).Truncate(time.Second)
	if r.CA != nil && !r.CA.NotAfter.IsZero() {
		return r.CA.within(i, notBefore)
	}
	notAfter = clock.Earlier(notAfter, i.notAfter)
	if r.CA == nil {
		notBefore = now.Add(-min(p.backdate, notAfter.Sub(now)/backdateDivisor)).Truncate(time.Second)
		notBefore = clock.Later(notBefore, i.notBefore)
	}
	if notAfter.Sub(now) < time.Second {
		err = fmt.Errorf("%w: the issuer's chain expires at %s", ErrNotReady, text.Time(i.notAfter))
	}
	return notBefore, notAfter, err
}

// serial returns 31 bits of log ID and 128 random bits.
func (i *Issuer) serial() []byte {
	s := binary.BigEndian.AppendUint32(make([]byte, 0, 20), i.logID)
	s = s[:20]
	i.log.NextSerial(s[4:])
	return s
}

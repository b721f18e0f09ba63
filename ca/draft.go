package ca

import (
	"crypto"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/lint"
	"github.com/chancery-project/chancery/ca/tbs"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/trust"
)

// Draft is a certificate or CRL that is validated, encoded and linted, but neither logged nor signed. Ceremonies show
// it for review. It can be prepared once, within a minute.
type Draft struct {
	issuer   *Issuer
	message  []byte            // the to-be-signed bytes
	cert     *x509.Certificate // the parsed certificate; set only by Issuer.Draft
	crl      *x509.RevocationList
	intent   audit.Record
	notAfter time.Time
	made     time.Time
	used     atomic.Bool
}

// Draft validates a request, and builds and lints its certificate, without writing to the log. A draft alone cannot be
// signed.
func (i *Issuer) Draft(p *Profile, r Request) (*Draft, error) {
	d, err := i.draft(p, &r)
	if err != nil {
		return nil, err
	}
	unsigned, err := tbs.Assemble(d.message, i.algorithm.ID, []byte{0})
	if err != nil {
		return nil, fmt.Errorf("encoding certificate: %w", err)
	}
	d.cert, err = x509.ParseCertificate(unsigned)
	if err != nil {
		return nil, fmt.Errorf("the certificate to sign does not parse: %w", err)
	}
	return d, nil
}

// draft builds a certificate and its intent record. It leaves out the parsed certificate, which only a review needs.
func (i *Issuer) draft(p *Profile, r *Request) (*Draft, error) {
	now := time.Now()
	message, c, kt, err := i.build(p, r, now)
	if err != nil {
		return nil, err
	}
	sum := sha256.Sum256(message)
	intent := audit.Record{
		Event: audit.Intent, Serial: hex.EncodeToString(c.Serial), SPIFFEID: c.URIs[0], Profile: p.name,
		Issuer:   i.SKI(),
		NotAfter: &c.NotAfter, KeyType: string(kt), TBSHash: hex.EncodeToString(sum[:]),
		Clamped: r.TTL > 0 && c.NotAfter.Before(now.Add(r.TTL).Truncate(time.Second)), Requester: r.Requester,
	}
	if p.workloadNames {
		intent.Detail = describeNames(r.DNSNames, i.commonName(p, r))
	}
	if r.Attestation != nil {
		intent.Detail = r.Attestation.Ancestry.describe(intent.Detail)
	}
	return &Draft{issuer: i, message: message, intent: intent, notAfter: c.NotAfter, made: now}, nil
}

// Prepare durably writes the intent to the audit log, and returns the token for signing.
func (d *Draft) Prepare() (*Token, error) {
	if err := d.use(); err != nil {
		return nil, err
	}
	if err := d.issuer.log.Append(d.intent); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNotReady, err)
	}
	return d.token(), nil
}

// use marks the draft as used, and dates its intent.
func (d *Draft) use() error {
	switch {
	case d.used.Swap(true):
		return errors.New("the draft was already used")
	case time.Since(d.made) > tokenLifetime:
		return fmt.Errorf("the draft is older than %s", tokenLifetime)
	case d.issuer.log == nil:
		return fmt.Errorf("%w: the issuer has no audit log", ErrNotReady)
	}
	d.intent.Time = time.Now()
	return nil
}

// token returns the right to sign the draft. It must be called only once the intent is durable.
func (d *Draft) token() *Token {
	return &Token{
		issuer: d.issuer, message: d.message, intent: &d.intent, notAfter: d.notAfter, made: d.made, crl: d.crl != nil,
	}
}

// Certificate returns the unsigned certificate, or nil if the draft is a CRL.
func (d *Draft) Certificate() *x509.Certificate { return d.cert }

// CRL returns the unsigned CRL, or nil if the draft is a certificate.
func (d *Draft) CRL() *x509.RevocationList { return d.crl }

// Zlint runs zlint's RFC lints on the draft; our own ran when it was made.
func (d *Draft) Zlint() error {
	// zlint checks only the signature's length, so a dummy will do.
	der, err := tbs.Assemble(d.message, d.issuer.algorithm.ID, make([]byte, 64))
	if err != nil {
		return err
	}
	if d.crl != nil {
		return lint.ZlintCRL(der)
	}
	return lint.ZlintCertificate(der)
}

// Issuer returns an issuer for a drafted CA certificate and its key, so that the certificates under it can be drafted
// before it is signed.
func (d *Draft) Issuer(key crypto.Signer) (*Issuer, error) {
	if d.cert == nil || !d.cert.IsCA {
		return nil, errors.New("the draft is not a CA certificate")
	}
	if !trust.SameKey(d.cert.PublicKey, key.Public()) {
		return nil, fmt.Errorf("the private key does not belong to the drafted certificate %q", d.cert.Subject)
	}
	alg, err := algorithmOf(key.Public())
	if err != nil {
		return nil, err
	}
	i := &Issuer{
		domain: d.issuer.domain, name: d.cert.RawSubject, ski: d.cert.SubjectKeyId, key: key, algorithm: alg,
		notBefore: d.cert.NotBefore, notAfter: d.cert.NotAfter, pathLen: d.cert.MaxPathLen, logID: d.issuer.logID,
		log: d.issuer.log,
	}
	i.notAfter = clock.Earlier(i.notAfter, d.issuer.notAfter)
	return i, nil
}

package authority

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// CRLs opens the keys that sign CRLs, and stores what the document records of them. Package revocation signs them.
type CRLs struct {
	config  Config
	replica *replica.Replica
	cache   *Issuers
}

// CRLSigner is an issuer that has or will have unexpired leaves.
type CRLSigner struct {
	ID       string
	Chain    []*x509.Certificate // its certificate and intermediates
	Issuer   *ca.Issuer          // nil if it cannot sign a CRL; see Why
	Why      error               // why Issuer is nil
	Retry    bool                // its key exists and may open on a later attempt
	CRL      []byte              // its last CRL, if one is stored
	KeepCRL  bool                // its key is external, so its last CRL should be stored
	MaxTTL   time.Duration       // the longest leaf lifetime of the profiles
	NotAfter time.Time           // of its certificate
}

// Signers returns the issuers whose CRLs verifiers need, one for each name and key.
func (l *CRLs) Signers(ctx context.Context) ([]CRLSigner, error) {
	if err := l.replica.MaySign(); err != nil {
		return nil, err
	}
	doc := l.replica.Document()
	c := l.config
	state := doc.Of(c.Domain)
	if state == nil {
		return nil, fmt.Errorf("the authority document has no entry for trust domain %s", c.Domain)
	}
	var out []CRLSigner
	now := time.Now()
	maxTTL := MaxTTL(c.Profiles)
	// Of several entries for one name and key, the first in this order of states is used.
	for _, want := range []document.AuthorityState{document.StateActive, document.StatePrepared,
		document.StateSecrets, document.StateRetiring} {
		for x := range state.Authorities.OfKind(document.KindIssuer) {
			if x.State != want {
				continue
			}
			chain, err := x.Path()
			if err != nil {
				return nil, err
			}
			// leafLifetime is how long after its last signature an issuer needs a CRL. The limit covers every past
			// profile.
			leafLifetime := ca.LeafTTLLimit
			// A plugged-in key may be gone, and one issuer that cannot sign disables all CRLs, so its time is as short
			// as possible.
			if !x.HasKey() {
				leafLifetime = maxTTL + time.Minute
			}
			// An issuer that is not yet valid cannot be opened. If it is open, this clock may be the wrong one.
			if _, open := l.cache.Get(x.ID); now.After(chain[0].NotAfter) || (x.Postdated(now) && !open) {
				continue
			}
			if now.After(state.Succession().LastSigned(x).Add(leafLifetime)) || signsAlready(out, chain[0]) {
				continue
			}
			// A restore can take away a plugged-in key that a rotation has stored; see KeptKeys.
			mayBeKept := c.Plugged != nil && len(x.Key) > 0 && !state.Authorities.HasKeyOfRoot(x.RootID())
			s := CRLSigner{
				ID: x.ID, Chain: chain, CRL: x.CRL, KeepCRL: !x.HasKey() || mayBeKept, MaxTTL: maxTTL,
				NotAfter: chain[0].NotAfter,
			}
			s.Issuer, s.Retry, s.Why = l.openIssuer(ctx, doc, x, chain[0])
			out = append(out, s)
		}
	}
	return out, nil
}

// RootSigner opens the key of a root, to sign its CRL. The key is not kept.
func (l *CRLs) RootSigner(ctx context.Context, doc *document.Document, id string) (*ca.Issuer, error) {
	root, _, err := l.cache.Root(ctx, doc, id)
	return root, err
}

// signsAlready reports whether a signer in all has the subject and the key identifier of cert.
func signsAlready(all []CRLSigner, cert *x509.Certificate) bool {
	return slices.ContainsFunc(all, func(s CRLSigner) bool {
		sameSubject := bytes.Equal(s.Chain[0].RawSubject, cert.RawSubject)
		return sameSubject && bytes.Equal(pki.KeyID(s.Chain[0]), pki.KeyID(cert))
	})
}

// openIssuer opens and caches an issuer. After an error, retry reports whether a later attempt may succeed.
func (l *CRLs) openIssuer(
	ctx context.Context, doc *document.Document, x *document.Authority, cert *x509.Certificate,
) (_ *ca.Issuer, retry bool, _ error) {
	if !pki.Allows(cert, x509.KeyUsageCRLSign) {
		return nil, false, errors.New("its certificate's key usage lacks cRLSign, so verifiers would reject its CRLs")
	}
	have, cached := l.cache.Get(x.ID)
	// One key may have several certificates, which differ in their name or expiry.
	if cached && !have.Certificate().Equal(cert) && trust.SameKey(cert.PublicKey, have.Key.Public()) {
		if use, err := l.cache.Open(ctx, doc, x); err == nil {
			return use.Issuer, false, nil
		}
	}
	if cached && bytes.Equal(have.Certificate().RawSubject, cert.RawSubject) {
		return have.Issuer, false, nil
	}
	if !x.HasKey() {
		if l.config.Plugged != nil && x.State != document.StateRetiring && !l.filesMovedOn(doc, x) {
			return nil, true, l.cache.lacksKey(x) // the files may get the key later
		}
		return nil, false, errors.New("its key is no longer available")
	}
	use, err := l.cache.Open(ctx, doc, x)
	if err != nil {
		return nil, true, err
	}
	l.cache.Keep(use)
	return use.Issuer, false, nil
}

// filesMovedOn reports whether x is the active issuer, and the plugged-in files have its prepared successor. The files
// will then never get the key of x back, and waiting for the CRL of x would keep the successor from ever signing.
func (l *CRLs) filesMovedOn(doc *document.Document, x *document.Authority) bool {
	inFiles := func(next document.Authority) bool {
		_, open := l.cache.Get(next.ID)
		return open && next.Kind == document.KindIssuer && next.State == document.StatePrepared && !next.HasKey()
	}
	return x.State == document.StateActive && slices.ContainsFunc(doc.Of(l.config.Domain).Authorities, inFiles)
}

// ErrMoved means that the document changed after a change to it was computed.
var ErrMoved = errors.New("the authority document was changed concurrently")

// TakeNumber allocates the next CRL number for the content c, and stores it before anything is signed with it. If seen
// is not the newest document, it returns ErrMoved, and Document then returns a newer one.
func (l *CRLs) TakeNumber(ctx context.Context, seen *document.Document, c document.CRL) error {
	return l.replica.ChangeQuietly(ctx, func(next *document.Document) error {
		if next.Version != seen.Version+1 {
			return ErrMoved
		}
		next.State(l.config.Domain).NextCRL(c)
		return nil
	})
}

// Keep stores, by issuer ID, the last CRL of issuers whose key may become unavailable, unless another replica
// already has.
func (l *CRLs) Keep(ctx context.Context, crls map[string][]byte) error {
	if len(crls) == 0 {
		return nil
	}
	return l.replica.ChangeQuietly(ctx, func(next *document.Document) error {
		if !next.State(l.config.Domain).Authorities.KeepCRLs(crls) {
			return replica.ErrUnchanged
		}
		return nil
	})
}

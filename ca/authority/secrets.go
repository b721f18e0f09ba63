package authority

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// ErrSecretsFormat means that the state's format is too old for certificates in Secrets. It wraps ca.ErrNotReady.
var ErrSecretsFormat = fmt.Errorf("%w: certificates in Secrets need state format %d; run `chancery state upgrade`, or "+
	"set the chart value stateFormat, which ends the rollback to the previous release",
	ca.ErrNotReady, document.FormatSecrets)

// Secrets hands out the issuers that sign certificates in Secrets. It is safe for concurrent use.
type Secrets struct {
	config  Config
	replica *replica.Replica
	cache   *Issuers
	signing *Signing
	renewer *SecretRenewer
}

// SecretSigner is what signs one Secret's certificate now.
type SecretSigner struct {
	Issuer *ca.Issuer          // the certificate is sent with its Chain
	ID     trust.ID            // the Secret's ID, in the issuer's trust domain
	Roots  []*x509.Certificate // for ca.crt
	// Limit says why no certificate can outlast Issuer.NotAfter, with the remedy. It is for the requests that ask for
	// more, and completes the sentence "It expires early, because".
	Limit string
}

// Profile returns the profile of the certificates, or nil if this server signs none.
func (s *Secrets) Profile() *ca.Profile { return s.config.Secrets }

// For returns the signer for an ID from ca.SecretID, in any of the CA's trust domains. It follows a rotation's share,
// hold and migration. current is the ID of the issuer of the Secret's present certificate, or "" if that is not known.
// Config.Secrets must be set. Every error is transient, and wraps ca.ErrNotReady.
func (s *Secrets) For(ctx context.Context, id trust.ID, current string) (SecretSigner, error) {
	doc := s.replica.Document()
	if doc.Format < document.FormatSecrets {
		return SecretSigner{}, ErrSecretsFormat
	}
	short, id, err := s.issuerOfSVIDs(id, current)
	if err != nil {
		return SecretSigner{}, notReady(err)
	}
	signer, err := s.longest(ctx, doc, short)
	if err == nil {
		err = s.recordExpiry(ctx, doc, signer.Issuer)
	}
	if err != nil {
		return SecretSigner{}, notReady(err)
	}
	signer.ID = id
	signer.Roots = signer.Issuer.Bundle().All()
	return signer, nil
}

// recordExpiry stores how long the certificates in this replica's log can last, before it signs one with i. The slack
// keeps the writes rare.
func (s *Secrets) recordExpiry(ctx context.Context, doc *document.Document, i *ca.Issuer) error {
	longest := s.config.Secrets.MaxTTL()
	until := clock.Earlier(time.Now().Add(longest), i.NotAfter())
	if own := s.config.Own(doc); own != nil && !own.SecretsUntil.Before(until) {
		return nil
	}
	return s.replica.ChangeQuietly(ctx, func(next *document.Document) error {
		own := s.config.Own(next)
		if own == nil || !own.SecretsUntil.Before(until) {
			return replica.ErrUnchanged
		}
		own.SecretsUntil = until.Add(time.Until(until)/64 + time.Minute).UTC().Truncate(time.Second)
		return nil
	})
}

// issuerOfSVIDs returns the issuer that would sign for an ID if it were a workload's, and the ID in its trust domain.
func (s *Secrets) issuerOfSVIDs(id trust.ID, current string) (*ca.Issuer, trust.ID, error) {
	// A replica without its store could sign under a root that the others have removed since.
	if confirmed, _ := s.replica.Fresh(); time.Since(confirmed) > maxStale {
		return nil, id, fmt.Errorf("the store has not confirmed this server's state since %s", text.Time(confirmed))
	}
	pair, err := s.signing.Issuers()
	if err != nil {
		return nil, id, err
	}
	if held := pair.Held(); held != nil && !pair.Moved(current) {
		return held, id.WithDomain(held.Domain()), nil
	}
	return pair.For(id)
}

// longest returns the issuer of Secrets under the root of short, an issuer of SVIDs. If there is none, short itself
// signs, so that a Secret gets a shorter certificate rather than none.
func (s *Secrets) longest(ctx context.Context, doc *document.Document, short *ca.Issuer) (SecretSigner, error) {
	root := pki.ID(short.Path()[len(short.Path())-1])
	authorities := doc.OrEmpty(s.config.Domain).Authorities
	x := authorities.SecretIssuer(root)
	if x != nil && x.Tainted == nil && !outsideValidity(x, time.Now()) {
		use, err := s.cache.Open(ctx, doc, x)
		if err != nil {
			return SecretSigner{}, err
		}
		s.cache.Keep(use)
		if !use.NotAfter().Before(short.NotAfter()) || time.Until(use.NotAfter()) > s.config.Secrets.MaxTTL() {
			return SecretSigner{Issuer: use.Issuer, Limit: s.limitOf(use.Issuer, root)}, nil
		}
	}
	why, soon := s.renewer.whyNone(doc, root)
	if soon {
		return SecretSigner{}, errors.New(why)
	}
	// The next change of the files may take a plugged-in key away. Its CRL is then kept only for the longest SVID.
	own := authorities.Get(document.KindIssuer, short.SKI())
	// A rotation stores a plugged-in key only for a while.
	if own == nil || !own.HasKey() || (s.config.Plugged != nil && !authorities.HasKeyOfRoot(root)) {
		longest := MaxTTL(s.config.Profiles)
		if end := time.Now().Add(longest); end.Before(short.NotAfter()) {
			limit := "the issuer is plugged in from files, and signs for at most " + text.FlagValue(longest) +
				"; an admin can raise profile.maxTTL, or set `parent` instead"
			return SecretSigner{Issuer: short.Until(end), Limit: limit}, nil
		}
	}
	limit := "the issuer of SVIDs signs it, and expires at " + text.Time(short.NotAfter()) + ": " + why
	return SecretSigner{Issuer: short, Limit: limit}, nil
}

// limitOf says what limits the certificates of an issuer of Secrets.
func (s *Secrets) limitOf(i *ca.Issuer, root string) string {
	at := text.Time(i.NotAfter())
	if !i.Path()[len(i.Path())-1].NotAfter.After(i.NotAfter()) {
		return "the root expires at " + at + "; an admin can replace it with `chancery rotate start --root`"
	}
	if err := s.renewer.failure(root); err != nil {
		return fmt.Sprintf("the issuer of Secrets expires at %s, and its renewal fails: %v", at, err)
	}
	if !s.replica.Document().OrEmpty(s.config.Domain).Authorities.HasKeyOfRoot(root) {
		return "the parent CA lets the issuer of Secrets last only until " + at + "; an admin can raise its limit there"
	}
	return "the issuer of Secrets expires at " + at + "; its successor will sign for longer"
}

// notReady makes an error match ca.ErrNotReady.
func notReady(err error) error {
	if errors.Is(err, ca.ErrNotReady) {
		return err
	}
	return fmt.Errorf("%w: %w", ca.ErrNotReady, err)
}

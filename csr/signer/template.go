package signer

import (
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/pki"
)

// boundedTemplate is a signing.Template for a certificate whose lifetime may have exact bounds. It drafts the
// certificate before its expiry is reserved, because only a draft shows that expiry.
type boundedTemplate struct {
	profile                  *ca.Profile
	request                  ca.Request    // its TTL is used if maxLifetime is 0
	minLifetime, maxLifetime time.Duration // bounds on NotAfter - NotBefore; 0 for none

	draft     *ca.Draft  // the latest
	draftedBy *ca.Issuer // the issuer of draft
}

// NotAfter drafts the certificate, and returns its expiry.
func (t *boundedTemplate) NotAfter(i *ca.Issuer) (time.Time, error) {
	if err := t.draftWith(i); err != nil {
		return time.Time{}, err
	}
	return t.draft.Certificate().NotAfter, nil
}

// AddTo adds the draft to a batch. It drafts again if the expiry could not be announced to the other replicas.
func (t *boundedTemplate) AddTo(b *ca.Batch, i *ca.Issuer) error {
	if err := t.draftWith(i); err != nil {
		return err
	}
	return b.AddDraft(t.draft)
}

// draftWith sets draft, unless that is from this issuer already.
func (t *boundedTemplate) draftWith(i *ca.Issuer) error {
	if t.draftedBy == i {
		return nil
	}
	d, err := t.fit(i)
	if err == nil {
		t.draft = d
		t.draftedBy = i
	}
	return err
}

// fit drafts the certificate. The bounds on its lifetime include the backdating, which only a draft reveals. So fit
// corrects the TTL and tries again: if a TTL of 1h gives a lifetime of 1h1m, the next TTL is 59m.
func (t *boundedTemplate) fit(i *ca.Issuer) (*ca.Draft, error) {
	r := t.request
	if t.maxLifetime == 0 {
		return i.Draft(t.profile, r)
	}
	r.TTL = t.maxLifetime
	for range 4 { // the clock may tick between drafts
		d, err := i.Draft(t.profile, r)
		if err != nil {
			return nil, err
		}
		switch lifetime := pki.Lifetime(d.Certificate()); {
		case lifetime <= t.maxLifetime && lifetime >= t.minLifetime:
			return d, nil
		case lifetime < t.minLifetime && !d.Certificate().NotAfter.Before(i.NotAfter()): // the chain expires too soon
			return nil, tooShort(i, t.minLifetime)
		default: // too long by the backdating, or too short because a new issuer limits backdating
			r.TTL += t.maxLifetime - lifetime
		}
	}
	return nil, fmt.Errorf("%w: no lifetime between %s and %s is allowed by profile %s",
		ca.ErrNotReady, text.Duration(t.minLifetime), text.Duration(t.maxLifetime), t.profile.Name())
}

func tooShort(i *ca.Issuer, minLifetime time.Duration) error {
	return fmt.Errorf("%w: the issuer's chain expires at %s, and pod certificates must be valid for at least %s",
		ca.ErrNotReady, text.Time(i.NotAfter()), text.Duration(minLifetime))
}

package signing

import (
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/internal/clock"
)

// Template describes the certificate of an order.
type Template interface {
	// NotAfter returns the latest time at which the certificate can expire if this issuer signs it.
	NotAfter(*ca.Issuer) (time.Time, error)
	// AddTo builds and lints the certificate, and adds it to the batch. It is called once, after NotAfter. It gets the
	// same issuer, or a copy that shortens the certificate.
	AddTo(*ca.Batch, *ca.Issuer) error
}

// ByProfile is a Template whose certificate has the lifetime that its profile gives the request.
type ByProfile struct {
	Profile *ca.Profile
	Request ca.Request
}

// NotAfter implements Template, without building the certificate.
func (t *ByProfile) NotAfter(i *ca.Issuer) (time.Time, error) {
	end := time.Now().Add(t.Profile.Lifetime(t.Request.TTL) + time.Second) // allows for the time until signing
	return clock.Earlier(end, i.NotAfter()), nil
}

// AddTo implements Template.
func (t *ByProfile) AddTo(b *ca.Batch, i *ca.Issuer) error { return b.Add(i, t.Profile, t.Request) }

package health

import (
	"crypto/x509"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/trust/pki"
)

// Kinds of certificates.
const (
	KindRoot         = "root"
	KindIntermediate = "intermediate"
	KindIssuer       = "issuer"
	KindServer       = "server"
)

// Certificate is one of the authorities, or the server's own.
type Certificate struct {
	Kind        string    `json:"kind"`
	ID          string    `json:"id"` // subject key identifier in hex
	State       string    `json:"state"`
	InUse       bool      `json:"inUse"` // part of the active chain
	Subject     string    `json:"subject"`
	NotBefore   time.Time `json:"notBefore"`
	NotAfter    time.Time `json:"notAfter"`
	SecondsLeft int64     `json:"secondsLeft"` // negative after expiry
	ShareLeft   float64   `json:"shareLeft"`   // of its lifetime, from 0 to 1
	DER         []byte    `json:"-"`
	// Tainted is when its key was declared compromised.
	Tainted *time.Time `json:"tainted,omitempty"`
}

// NewCertificate describes a certificate.
func NewCertificate(kind, state string, inUse bool, c *x509.Certificate, now time.Time) Certificate {
	left := c.NotAfter.Sub(now)
	lifetime := usableLifetime(kind, c.NotAfter.Sub(c.NotBefore))
	share := 0.0
	if lifetime > 0 {
		share = min(max(left.Seconds()/lifetime.Seconds(), 0), 1)
	}
	subject := c.Subject.String()
	if len(c.URIs) == 1 {
		subject = c.URIs[0].String()
	}
	return Certificate{
		Kind: kind, ID: pki.ID(c), State: state, InUse: inUse, Subject: subject, NotBefore: c.NotBefore.UTC(),
		NotAfter:    c.NotAfter.UTC(),
		SecondsLeft: int64(left.Seconds()), ShareLeft: share, DER: c.Raw,
	}
}

// usableLifetime estimates the part of a validity period that follows the signing, by subtracting the backdating of
// NotBefore. It does so only for an issuer that lasts under an hour, which would otherwise look nearly expired when it
// is new.
func usableLifetime(kind string, validity time.Duration) time.Duration {
	if kind != KindIssuer || validity >= time.Hour {
		return validity
	}
	return max(validity-ca.DefaultBackdate, validity/10) // a parent may backdate less
}

// Name returns the subject of findings about the certificate.
func (c *Certificate) Name() string {
	if c.Kind == KindServer {
		return "the server's own certificate"
	}
	return c.Kind + " " + c.ID
}

func (c *Certificate) lifetime() time.Duration { return c.NotAfter.Sub(c.NotBefore) }

package pki

import (
	"crypto/x509"
	"errors"
	"fmt"
	"time"
)

// Current reports whether a certificate's validity has begun, and it has not expired.
func Current(c *x509.Certificate, now time.Time) bool {
	return !now.Before(c.NotBefore) && now.Before(c.NotAfter)
}

// Lifetime returns the length of a certificate's validity period.
func Lifetime(c *x509.Certificate) time.Duration { return c.NotAfter.Sub(c.NotBefore) }

// CheckPeriod returns an error, which starts with the given name, if now is outside a validity period.
func CheckPeriod(name string, notBefore, notAfter, now time.Time) error {
	switch {
	case now.After(notAfter):
		return fmt.Errorf("%s expired at %s", name, notAfter.UTC().Format(time.RFC3339))
	case now.Before(notBefore):
		return fmt.Errorf("%s is not valid before %s: this host's clock is behind, or it was issued by a clock that "+
			"was ahead", name, notBefore.UTC().Format(time.RFC3339))
	}
	return nil
}

// BlameClocks adds a remedy to the verification error of a certificate from a server, if its dates are the cause.
func BlameClocks(err error) error {
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok && invalid.Reason == x509.Expired {
		return fmt.Errorf("%w; compare the clocks of this host and the server", err)
	}
	return err
}

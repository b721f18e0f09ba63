package svid

import (
	"bytes"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/spiffe/go-spiffe/v2/svid/x509svid"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

func expiredError(kind string, id fmt.Stringer, at time.Time) error {
	return fmt.Errorf("the %s of %s expired at %s, and the agent has not renewed it; see the agent's log",
		kind, id, text.Time(at))
}

// unexpired drops the SVIDs that have expired or are not yet valid, with a warning. If that would be the default SVID,
// it fails instead, because another identity would become the default.
func (r response) unexpired(warn func(error)) (response, error) {
	var valid []*x509svid.SVID
	for i, s := range r.SVIDs {
		leaf := s.Certificates[0]
		err := expiredError("SVID", s.ID, leaf.NotAfter)
		if time.Now().Before(leaf.NotBefore) {
			err = fmt.Errorf("the SVID of %s is not valid before %s; check the clock, and see the agent's log",
				s.ID, text.Time(leaf.NotBefore))
		}
		switch {
		case pki.Current(leaf, time.Now()):
			valid = append(valid, s)
		case i == 0:
			return r, err
		default:
			warn(err)
		}
	}
	return r.with(valid...), nil
}

// warnAtExpiry replaces the warning that a watcher prints if no renewal arrives in time.
func (s *sink) warnAtExpiry(svid *x509svid.SVID) {
	if s.stopExpiry != nil {
		s.stopExpiry()
	}
	at := svid.Certificates[0].NotAfter
	s.stopExpiry = clock.At(at, func() { s.warn(expiredError("SVID", svid.ID, at)) })
}

// renewalWait is how long `svid fetch` waits for the agent to replace a revoked SVID.
const renewalWait = 5 * time.Second

// revokedError says that a CRL lists an SVID.
type revokedError struct {
	svid  *x509svid.SVID
	entry x509.RevocationListEntry
}

func (e *revokedError) Error() string {
	return fmt.Sprintf("the SVID of %s was revoked at %s (%s), and the agent has not replaced it yet; see "+
		"`chancery revoke list` and the agent's log",
		e.svid.ID, text.Time(e.entry.RevocationTime), trust.ReasonName(e.entry.ReasonCode))
}

// checkRevoked returns a *revokedError if a certificate of the SVID's chain is on its issuer's CRL.
func checkRevoked(s *x509svid.SVID, crls []*x509.RevocationList) error {
	for _, cert := range s.Certificates {
		for _, l := range crls {
			if !bytes.Equal(l.RawIssuer, cert.RawIssuer) || !bytes.Equal(l.AuthorityKeyId, cert.AuthorityKeyId) {
				continue
			}
			for _, entry := range l.RevokedCertificateEntries {
				if entry.SerialNumber.Cmp(cert.SerialNumber) == 0 {
					return &revokedError{s, entry}
				}
			}
		}
	}
	return nil
}

// unrevoked drops the SVIDs that the response's CRLs list, and fails if the default SVID is among them. A watcher keeps
// those with a warning, because its program still needs the new roots and CRLs.
func (r response) unrevoked(watching bool, warn func(error)) (response, error) {
	crls, err := r.parseCRLs()
	if err == nil && !watching {
		err = checkRevoked(r.DefaultSVID(), crls)
	}
	if err != nil {
		return r, err
	}
	kept := slices.DeleteFunc(slices.Clone(r.SVIDs), func(s *x509svid.SVID) bool {
		err := checkRevoked(s, crls)
		if err != nil {
			warn(err)
		}
		return err != nil && !watching
	})
	return r.with(kept...), nil
}

package svid

import (
	"bytes"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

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

// unrevoked is like unexpired, for the SVIDs that the response's CRLs list. A watcher keeps those with a warning,
// because its program still needs the new roots and CRLs.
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
	r.X509Context = &workloadapi.X509Context{SVIDs: kept, Bundles: r.Bundles}
	return r, nil
}

package fleet

import (
	"bytes"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/pki"
)

// A cluster's report says which of the parent's revocations it has applied, and comes with the CRLs that result. The
// parent may take those revocations as confirmed only if the CRLs that it stores and distributes have the same entries.
// This file compares the CRLs that were sent with those that are stored.

// crlOf returns the CRL of an issuer with the highest number, or nil.
func crlOf(all []document.IssuerCRL, issuer string) (newest *document.IssuerCRL) {
	for i := range all {
		if c := &all[i]; c.Issuer == issuer && (newest == nil || c.Supersedes(*newest)) {
			newest = c
		}
	}
	return newest
}

// onlyOn returns the entries of a CRL that none of the others has.
func onlyOn(der []byte, others ...[]byte) []x509.RevocationListEntry {
	if slices.ContainsFunc(others, func(o []byte) bool { return bytes.Equal(o, der) }) {
		return nil
	}
	listed := map[string]bool{}
	for _, o := range others {
		for _, e := range pki.ParseCRL(o).RevokedCertificateEntries {
			listed[string(e.SerialNumber.Bytes())] = true
		}
	}
	return slices.DeleteFunc(pki.ParseCRL(der).RevokedCertificateEntries, func(e x509.RevocationListEntry) bool {
		return listed[string(e.SerialNumber.Bytes())]
	})
}

// unlisted returns a message if a CRL that a cluster has sent lists certificates that the stored CRL of the same issuer
// lacks. Otherwise it returns "".
func unlisted(stored, sent []document.IssuerCRL) string {
	for _, c := range sent {
		have := crlOf(stored, c.Issuer)
		if have == nil { // it is refused for another reason, or nobody needs it
			continue
		}
		if n := len(onlyOn(c.CRL, have.CRL)); n > 0 {
			return fmt.Sprintf("the CRL of issuer %s was discarded, because a copy of its CA has signed a later one, "+
				"which lacks %s. Stop the copy", c.Issuer,
				text.Count(n, "revoked certificate"))
		}
	}
	return ""
}

// recordDiscarded appends to ids the issuers that have a CRL in the earlier of two requests but not in the later one.
// It keeps only the last maxIssuers IDs.
func recordDiscarded(ids []string, earlier, later []document.IssuerCRL) []string {
	for _, c := range earlier {
		if crlOf(later, c.Issuer) == nil {
			ids = append(slices.Clip(ids), c.Issuer)
		}
	}
	return ids[max(0, len(ids)-maxIssuers):]
}

// lostIssuer returns a message if a cluster no longer sends the CRL of an issuer that is still valid, and something was
// revoked after that loss. The cluster's CA was then replaced or restored, and cannot revoke that issuer's
// certificates. x still has the previous report. A CA that was restored from before a rotation has no CRL under the
// present roots at all.
func lostIssuer(
	s *document.DomainState, x *document.DownstreamServer, stored []document.IssuerCRL, r *received, now time.Time,
) string {
	// A request with no applied revision and no CRL says nothing about which issuers the cluster has.
	if (r.report.Applied == 0 && len(r.crls) == 0) || !distribute.MissedRevocation(s, x, now) {
		return ""
	}
	for _, c := range stored {
		if c.Added != 0 && now.Before(c.Next) && crlOf(r.crls, c.Issuer) == nil {
			return fmt.Sprintf("its CA was replaced or restored, and cannot revoke the certificates of issuer %s, "+
				"which is valid until %s. %s", c.Issuer, text.Time(c.Until), distribute.ReplaceRoot(s))
		}
	}
	return ""
}

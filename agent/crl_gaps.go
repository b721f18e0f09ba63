package agent

import (
	"crypto/x509"
	"slices"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/trust/pki"
)

// This file reports the programs that a gap in crl.pem affects. Such a program rejects every peer under a CA whose CRL
// the file lacks.

const seeCRLs = " (docs/identities/files.md#crls)"

// ofCRLReaders reports the programs that read such a file. They hold no rotation, because one may be the remedy. The
// grace covers an agent that has its SVIDs before its CRLs.
func (p *programs) ofCRLReaders() (all []*chanceryv1.ReportedProgram) {
	for _, c := range p.table.CRLGaps(failingAfter) {
		all = append(all, &chanceryv1.ReportedProgram{
			Name: c.Name, Pod: c.Pod, Failure: syncwire.FailedCRL,
			Why: "has a program that reads crl.pem, which lacks the CRL of " + c.Message + ", so it may reject every " +
				"peer below that CA" + seeCRLs,
		})
	}
	return all
}

// missingCRL returns the likely cause of a refusal, to follow its description, if the listener's crl.pem lacks a CA of
// a chain. Otherwise it returns "".
func (r *round) missingCRL(chain []*x509.Certificate) string {
	if !r.hasFiles.Load() {
		return ""
	}
	crls := r.id.Bundle.FileCRLs()
	gap := pki.CRLGap(pki.CAsOf(chain, r.id.Bundle.All()), slices.Concat(crls.DER(), crls.RootCRLs()), time.Now())
	if gap == "" {
		return ""
	}
	return "; its crl.pem lacks the CRL of " + gap + seeCRLs
}

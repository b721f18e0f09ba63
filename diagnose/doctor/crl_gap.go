package doctor

import "github.com/chancery-project/chancery/server"

// crlGapAdvice warns of a gap in crl.pem. It is a finding only once a writer has seen a program read that file, and a
// writer cannot even tell that a read-only mount hides the reads from it.
func crlGapAdvice(in server.Examination) []string {
	if in.CRLGap == "" {
		return nil
	}
	return []string{"Files are in use, and their crl.pem lacks the CRL of " + in.CRLGap + ". A program that checks " +
		"that file rejects every peer. `chancery status` names one that is seen to read it, but reads cannot be seen " +
		"in a pod's volume, through a read-only mount, or under noatime. Add the CRL to the server's `siblings`, or " +
		"give no program that file (docs/identities/files.md#crls)."}
}

package svid

import (
	"crypto/x509"
	"slices"
	"time"

	"github.com/chancery-project/chancery/sds/svidfiles"
	"github.com/chancery-project/chancery/trust/pki"
)

// crlReaders finds out whether a program reads a crl.pem that has a gap. Most programs never open that file, so the gap
// alone is no fault.
type crlReaders struct {
	gap      string        // the CAs that the file lacks
	memory   time.Duration // how long a read counts after its set was replaced, since a program may poll
	seen     time.Time     // when the current set was last found read
	reported string        // the last result of report
}

// gapInUse names the CAs without a CRL under which peers have certificates: those above the SVID, and the federated
// roots. It leaves out the other roots of the CA, because a rotation distributes one before anything is under it.
func (r response) gapInUse(federated bool, now time.Time) string {
	local := r.roots(false)
	foreign := slices.DeleteFunc(r.roots(federated), func(c *x509.Certificate) bool {
		return slices.ContainsFunc(local, c.Equal)
	})
	return pki.CRLGap(append(pki.CAsOf(r.DefaultSVID().Certificates, local), foreign...), r.fileCRLs(), now)
}

// wrote records the response whose CRLs the files have.
func (c *crlReaders) wrote(r response, federated bool) {
	leaf := r.DefaultSVID().Certificates[0]
	c.gap = r.gapInUse(federated, time.Now())
	c.memory = leaf.NotAfter.Sub(leaf.NotBefore) / 2
}

// check returns the gap if a program reads the file, and otherwise "".
func (c *crlReaders) check(w *svidfiles.Writer) string {
	if c.gap == "" {
		return ""
	}
	if w.CRLsRead() {
		c.seen = time.Now()
	} else if time.Since(c.seen) > c.memory {
		return ""
	}
	return c.gap
}

// report is check for an acknowledgment.
func (c *crlReaders) report(w *svidfiles.Writer) string {
	c.reported = c.check(w)
	return c.reported
}

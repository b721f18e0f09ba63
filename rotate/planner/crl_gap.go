package planner

import (
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust/pki"
)

const seeCRLs = " (docs/operate/rotation.md#what-a-new-root-may-break)"

// CRLGaps finds the changes of the chain that would open a gap in crl.pem. A program that checks that file needs the
// CRL of every CA in its peer's chain, but the server signs only those of the CAs whose keys it has.
type CRLGaps struct {
	config *Config
	roots  *NewRoots
}

// presentGap names the CAs above the active issuer that crl.pem lacks. known is false until the server can tell.
func (cg *CRLGaps) presentGap(doc *document.Document, now time.Time) (gap string, known bool) {
	s := doc.Of(cg.config.Domain)
	issuer, err := doc.Active(cg.config.Domain, document.KindIssuer)
	if err != nil {
		return "", true
	}
	path, _ := s.Authorities.PathToRoot(issuer) // a chain that does not parse fails when the issuer is opened
	cas := foreignCAs(s, path, true)
	if len(cas) == 0 {
		return "", true
	}
	served, ok := cg.config.FileCRLs.Served()
	return pki.CRLGap(cas, served, now), ok
}

// openedGap says what crl.pem would lack under a path to a root, if it lacks nothing now. Otherwise it returns "".
func (cg *CRLGaps) openedGap(doc *document.Document, path []*x509.Certificate, hasIssuer bool) string {
	s := doc.Of(cg.config.Domain)
	cas := foreignCAs(s, path, hasIssuer)
	if cg.config.FileCRLs == nil || len(cas) == 0 {
		return ""
	}
	now := time.Now()
	present, known := cg.presentGap(doc, now)
	if known && present != "" {
		return ""
	}
	root := path[len(path)-1]
	gap := pki.CRLGap(cas, cg.config.FileCRLs.Under(root, s.Authorities.Get(document.KindRoot, pki.ID(root)) == nil), now)
	switch {
	case gap == "":
		return ""
	case !known:
		return "the server has just started, and cannot tell yet whether crl.pem would lack a CRL that it has now"
	}
	return fmt.Sprintf("crl.pem would lack the CRL of %s, so programs that check that file, such as nginx with "+
		"ssl_crl, would reject every peer; add the CRL and the root to `siblings`, in an entry of their own%s",
		gap, seeCRLs)
}

// gapUnderRoot is openedGap for an external root whose issuer is not in the document. The files may have it.
func (cg *CRLGaps) gapUnderRoot(doc *document.Document, root *x509.Certificate) string {
	return cg.openedGap(doc, cg.roots.knownPath(root), cg.config.Authority.Files.Path(root) != nil)
}

// gapUnderIssuer is openedGap for an issuer in the document.
func (cg *CRLGaps) gapUnderIssuer(doc *document.Document, issuer *document.Authority) string {
	path, _ := doc.Of(cg.config.Domain).Authorities.PathToRoot(issuer)
	return cg.openedGap(doc, path, true)
}

// successorGap implements phases.Evidence.CRLGap.
func (cg *CRLGaps) successorGap(s *document.DomainState) string {
	doc := cg.config.Authority.Document()
	if issuer := s.Succession().Successor(); issuer != nil {
		return cg.gapUnderIssuer(doc, issuer)
	}
	if path := s.Succession().SuccessorPath(); len(path) > 0 {
		return cg.gapUnderRoot(doc, path[0])
	}
	return ""
}

// ifFilesInUse returns a gap if a consumer of any replica writes files, and otherwise "".
func (cg *CRLGaps) ifFilesInUse(doc *document.Document, gap string) string {
	if gap == "" || phases.UsesFiles(doc, cg.config.StatusRecords.All()) {
		return gap
	}
	if cg.config.Consumers != nil && cg.config.Consumers.HasFiles(time.Now()) {
		return gap
	}
	return ""
}

// GapBreaks says what a rotation to a root would take from the crl.pem of files in use. root is nil if it is generated.
func (cg *CRLGaps) GapBreaks(root *x509.Certificate) []string {
	if root == nil {
		return nil
	}
	doc := cg.config.Authority.Document()
	if gap := cg.ifFilesInUse(doc, cg.gapUnderRoot(doc, root)); gap != "" {
		return []string{gap}
	}
	return nil
}

// checkIssuerGap returns an error if an issuer that arrives outside a rotation would open a gap for files in use.
func (cg *CRLGaps) checkIssuerGap(doc *document.Document, next *document.Authority) error {
	if gap := cg.ifFilesInUse(doc, cg.gapUnderIssuer(doc, next)); gap != "" {
		return errors.New(gap)
	}
	return nil
}

// CRLGap names the CAs above the active issuer that crl.pem lacks, if files are in use. Otherwise it returns "".
func (cg *CRLGaps) CRLGap() string {
	if cg.config.FileCRLs == nil {
		return ""
	}
	doc := cg.config.Authority.Document()
	if gap, known := cg.presentGap(doc, time.Now()); known {
		return cg.ifFilesInUse(doc, gap)
	}
	return ""
}

// foreignCAs returns the CAs of a path whose CRLs the server cannot sign. hasIssuer is set if the path begins with the
// issuer.
func foreignCAs(s *document.DomainState, path []*x509.Certificate, hasIssuer bool) (cas []*x509.Certificate) {
	for i, c := range path {
		root := s.Authorities.Get(document.KindRoot, pki.ID(c))
		hasKey := (i == 0 && hasIssuer) || (root != nil && root.HasKey())
		if !hasKey || !pki.Allows(c, x509.KeyUsageCRLSign) {
			cas = append(cas, c)
		}
	}
	return cas
}

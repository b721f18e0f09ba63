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

// This file finds the changes of the chain that would open a gap in crl.pem. A program that checks that file needs the
// CRL of every CA in its peer's chain, but the server signs only those of the CAs whose keys it has.

// FileCRLs knows the CRLs that agents write to crl.pem.
type FileCRLs interface {
	// Served returns those that they write now. ok is false before the server has published any.
	Served() (crls [][]byte, ok bool)
	// Under returns the served ones that stay once a root is the only one. With pending, it adds those that the admin
	// has supplied, and that cannot be served before that root is trusted.
	Under(root *x509.Certificate, pending bool) [][]byte
}

const seeCRLs = " (docs/operate/rotation.md#what-a-new-root-may-break)"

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

// presentGap names the CAs above the active issuer that crl.pem lacks. known is false until the server can tell.
func (pl *Planner) presentGap(doc *document.Document, now time.Time) (gap string, known bool) {
	s := doc.Of(pl.config.Domain)
	issuer, err := doc.Active(pl.config.Domain, document.KindIssuer)
	if err != nil {
		return "", true
	}
	path, _ := s.Authorities.PathToRoot(issuer) // a chain that does not parse fails when the issuer is opened
	cas := foreignCAs(s, path, true)
	if len(cas) == 0 {
		return "", true
	}
	served, ok := pl.config.FileCRLs.Served()
	return pki.CRLGap(cas, served, now), ok
}

// openedGap says what crl.pem would lack under a path to a root, if it lacks nothing now. Otherwise it returns "".
func (pl *Planner) openedGap(doc *document.Document, path []*x509.Certificate, hasIssuer bool) string {
	s := doc.Of(pl.config.Domain)
	cas := foreignCAs(s, path, hasIssuer)
	if pl.config.FileCRLs == nil || len(cas) == 0 {
		return ""
	}
	now := time.Now()
	present, known := pl.presentGap(doc, now)
	if known && present != "" {
		return ""
	}
	root := path[len(path)-1]
	gap := pki.CRLGap(cas, pl.config.FileCRLs.Under(root, s.Authorities.Get(document.KindRoot, pki.ID(root)) == nil), now)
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
func (pl *Planner) gapUnderRoot(doc *document.Document, root *x509.Certificate) string {
	return pl.openedGap(doc, pl.knownPath(root), pl.config.Authority.Files.Path(root) != nil)
}

// gapUnderIssuer is openedGap for an issuer in the document.
func (pl *Planner) gapUnderIssuer(doc *document.Document, issuer *document.Authority) string {
	path, _ := doc.Of(pl.config.Domain).Authorities.PathToRoot(issuer)
	return pl.openedGap(doc, path, true)
}

// successorGap implements phases.Evidence.CRLGap.
func (pl *Planner) successorGap(s *document.DomainState) string {
	doc := pl.config.Authority.Document()
	if issuer := s.Succession().Successor(); issuer != nil {
		return pl.gapUnderIssuer(doc, issuer)
	}
	if path := s.Succession().SuccessorPath(); len(path) > 0 {
		return pl.gapUnderRoot(doc, path[0])
	}
	return ""
}

// ifFilesInUse returns a gap if a consumer of any replica writes files, and otherwise "".
func (pl *Planner) ifFilesInUse(doc *document.Document, gap string) string {
	if gap == "" || phases.UsesFiles(doc, pl.config.StatusRecords.All()) {
		return gap
	}
	if pl.config.Consumers != nil && pl.config.Consumers.HasFiles(time.Now()) {
		return gap
	}
	return ""
}

// GapBreaks says what a rotation to a root would take from the crl.pem of files in use. root is nil if it is generated.
func (pl *Planner) GapBreaks(root *x509.Certificate) []string {
	if root == nil {
		return nil
	}
	doc := pl.config.Authority.Document()
	if gap := pl.ifFilesInUse(doc, pl.gapUnderRoot(doc, root)); gap != "" {
		return []string{gap}
	}
	return nil
}

// checkIssuerGap returns an error if an issuer that arrives outside a rotation would open a gap for files in use.
func (pl *Planner) checkIssuerGap(doc *document.Document, next *document.Authority) error {
	if gap := pl.ifFilesInUse(doc, pl.gapUnderIssuer(doc, next)); gap != "" {
		return errors.New(gap)
	}
	return nil
}

// CRLGap names the CAs above the active issuer that crl.pem lacks, if files are in use. Otherwise it returns "".
func (pl *Planner) CRLGap() string {
	if pl.config.FileCRLs == nil {
		return ""
	}
	doc := pl.config.Authority.Document()
	if gap, known := pl.presentGap(doc, time.Now()); known {
		return pl.ifFilesInUse(doc, gap)
	}
	return ""
}

package server

import (
	"crypto/x509"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/endorsement"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// initReport says what InitWithRoots has created.
type initReport struct {
	out      io.Writer
	settings *Settings
	doc      *document.Document
	roots    []*x509.Certificate // those of the command line
}

// print says where the CA is stored, what is weak about it, and where the first issuer comes from.
func (r initReport) print() {
	s := r.settings
	fmt.Fprintf(r.out, "Created the authorities of trust domain %s in %s.\n", s.Storage.domain, s.Storage.store)
	r.printWarnings()
	r.printSVIDType()
	r.printSiblingsAdvice()
	r.printAgentFiles()
	if s.Issuer == nil {
		fmt.Fprintln(r.out, s.Sources.keys.Describe(fmt.Sprintf("Private keys are stored in %s, sealed with %s.",
			s.Storage.store, s.State.SealingKey)))
	}
	fmt.Fprintf(r.out, "Store %s separately from backups of the state: together they give full control of the CA.\n",
		s.State.SealingKey)
	if s.Issuer == nil && s.Sources.parent != nil {
		fmt.Fprintf(r.out, "There is no issuer yet: the server requests one from its parent (%s) when it starts.\n",
			s.Sources.parent.Kind())
	} else if len(r.roots) > 0 {
		fmt.Fprintf(r.out,
			"There is no issuer yet: `chancery authority csr -c %s` creates a request for the root CA to sign.\n",
			process.Quote(s.file))
	}
}

// printWarnings reports what is weak about the CA certificates, and which roots were ignored.
func (r initReport) printWarnings() {
	s := r.settings
	var certs []*x509.Certificate
	for _, a := range r.doc.Of(s.Storage.domain).Authorities {
		chain, _ := a.Certificates() // they were parsed when the document was made
		certs = append(certs, chain...)
	}
	for _, warning := range append(pki.Warnings(s.Storage.domain.String(), certs...), r.issuerWarnings()...) {
		fmt.Fprintf(r.out, "Warning: %s.\n", warning)
	}
	for _, root := range r.givenRoots() {
		at := clock.Later(time.Now(), root.NotBefore) // a future root is adopted, and trusted from then on
		if err := pki.CheckCA(root, at); err != nil {
			fmt.Fprintf(r.out, "Warning: root %q is ignored: %v.\n", root.Subject, err)
		} else if !pki.SelfSigned(root) {
			fmt.Fprintf(r.out, "Warning: certificate %q: %s.\n", root.Subject,
				strings.Join(verifiers.Objections(verifiers.IntermediateRoot), "; "))
		}
	}
}

// givenRoots returns the roots of the plugged-in files, or else those of the command line.
func (r initReport) givenRoots() []*x509.Certificate {
	s := r.settings
	if p := pluggedIn(s.Issuer); p != nil {
		if set, err := plugged.Read(p.Dir, p.Layout); err == nil {
			return slices.Concat(set.Roots, set.Ignored)
		}
	}
	return r.roots
}

// shortFiles is the time left below which a new CA warns about its plugged-in files. The status cannot, because it does
// not know whether something renews them.
const shortFiles = 7 * 24 * time.Hour

// issuerWarnings returns what chainProblems will report about a new CA's issuer, and whether its files expire soon.
func (r initReport) issuerWarnings() (all []string) {
	s := r.settings
	active, err := r.doc.Active(s.Storage.domain, document.KindIssuer)
	if err != nil {
		return nil
	}
	chain, chainErr := active.Path()
	bundle, bundleErr := r.doc.Bundle(s.Storage.domain)
	if chainErr != nil || bundleErr != nil {
		return nil
	}
	if err := s.Rejection(chain, bundle.All(), time.Now()); err != nil {
		all = append(all, "the issuer "+chainRejected+": "+err.Error())
	}
	if why := s.shortening(pki.Lifetime(chain[0])); why != "" {
		all = append(all, "SVIDs "+why)
	}
	first := slices.MinFunc(chain, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) })
	if p := pluggedIn(s.Issuer); p != nil && time.Until(first.NotAfter) < shortFiles {
		all = append(all, fmt.Sprintf("certificate %q expires at %s, and every SVID with it; make sure that the files "+
			"in %s are renewed, which a copy of cert-manager's Secret is not",
			first.Subject, text.Time(first.NotAfter), p.Dir))
	}
	return all
}

// printSVIDType tells an admin about the SVIDs of a new CA, if they were meant to be post-quantum.
func (r initReport) printSVIDType() {
	s := r.settings
	root, err := r.doc.Active(s.Storage.domain, document.KindRoot)
	switch {
	case err != nil || !s.Sources.keys.SVIDKeyType().PostQuantum():
	case root.SVIDKeyType == "":
		fmt.Fprintln(r.out, "Warning: keys.svidType does not apply, because the root has a classical key.")
	default:
		fmt.Fprintf(r.out, "SVIDs get %s keys. %s.\n", root.SVIDKeyType, authority.StaysClassical)
	}
}

// printSiblingsAdvice asks for `siblings` before the first revocation needs it. A parent Chancery decides for the CAs
// that follow it.
func (r initReport) printSiblingsAdvice() {
	s := r.settings
	root, err := r.doc.Active(s.Storage.domain, document.KindRoot)
	if err == nil && !root.HasKey() && s.Siblings == nil && s.Sources.followed().Pin == "" {
		fmt.Fprintln(r.out, distribute.HeldAdviceAtInit())
	}
}

// printAgentFiles names the files by which agents verify the server.
func (r initReport) printAgentFiles() {
	s := r.settings
	fmt.Fprintf(r.out, "Agents need the roots in %s (serverRoots).\n", s.Storage.RootsFile())
	if r.doc.Of(s.Storage.domain).MayShareRoot(time.Now()) {
		fmt.Fprintf(r.out, "Copy %s with them, so that no other CA under these roots can pose as a server.\n",
			endorsement.PinFile(s.Storage.RootsFile()))
	}
}

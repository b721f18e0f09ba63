package planner

import (
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// This file names the consumers that a cross-certificate breaks, because they validate a chain exactly as it is sent.

const (
	breaksJava  = "makes java-spiffe fail every handshake while the old root is not in the bundle"
	stopCommand = "chancery rotate cross-certificate stop"
	stopCross   = "run `" + stopCommand + "`"
)

// rejecters are the consumers that run java-spiffe, followed by those that seem to.
type rejecters []phases.Doubt

// String lists the consumers, each after "; ", to be appended to breaksJava.
func (r rejecters) String() (text string) {
	for _, d := range r {
		text += "; " + d.Text
	}
	return text
}

func (pl *Planner) crossRejecters(doc *document.Document, now time.Time) rejecters {
	return pl.risks(doc, verifiers.CrossCertificate, now)
}

// CrossHarm completes a sentence about the cross-certificate that SVIDs carry or are about to: whom it breaks, and the
// remedy. It is empty if all chains validate as they are sent. seen reports whether it names any consumer.
func (pl *Planner) CrossHarm() (text string, seen bool) {
	doc := pl.config.Authority.Document()
	now := time.Now()
	r := doc.Rotating(pl.config.Domain)
	harms := func(c *document.CrossSigned) bool {
		signerReturns := r != nil && r.ToRoot == c.Signer
		return !c.Stopped && !signerReturns
	}
	var remedy string
	switch {
	case slices.ContainsFunc(pl.CrossRecords(doc, now), harms):
		remedy = stopCross
		if pl.config.Follows {
			remedy += " at the parent CA"
		}
	case pl.servesSuppliedCross(doc, now):
		remedy = "remove it from the chain that you supply for the issuer; each SVID then loses it at its next renewal"
	default:
		return "", false
	}
	java := pl.crossRejecters(doc, now)
	return fmt.Sprintf("%s%s. To serve SVIDs without it, %s", breaksJava, java, remedy), len(java) > 0
}

// servesSuppliedCross reports whether the chain of the active or the next issuer ends with a certificate from a CA that
// is not in the bundle, or is leaving it.
func (pl *Planner) servesSuppliedCross(doc *document.Document, now time.Time) bool {
	s := doc.Of(pl.config.Domain)
	var staying []*x509.Certificate
	for _, a := range s.Authorities {
		if a.Kind != document.KindRoot || slices.Contains(s.Succession().LeavingRoots(), a.ID) {
			continue
		}
		if root, err := a.X509(); err == nil {
			staying = append(staying, root)
		}
	}
	active, _ := doc.Active(pl.config.Domain, document.KindIssuer)
	for _, issuer := range []*document.Authority{active, s.Succession().Successor(), doc.Prepared(pl.config.Domain)} {
		if issuer == nil {
			continue
		}
		cross := s.CrossSigning().Certificates(issuer, now)
		signedLast := func(root *x509.Certificate) bool { return pki.Issued(root, cross[len(cross)-1]) }
		if len(cross) > 0 && !slices.ContainsFunc(staying, signedLast) {
			return true
		}
	}
	return false
}

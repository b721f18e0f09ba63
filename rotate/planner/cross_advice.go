package planner

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// crossWarning is how long before the end of a cross-certificate a finding names its dependents.
const crossWarning = 30 * 24 * time.Hour

const (
	breaksJava  = "makes java-spiffe fail every handshake while the old root is not in the bundle"
	stopCommand = "chancery rotate cross-certificate stop"
	stopCross   = "run `" + stopCommand + "`"
)

// CrossAdvice tells admins whom a cross-certificate helps, and whom it breaks. It breaks the consumers that validate a
// chain exactly as it is sent.
type CrossAdvice struct {
	config     *Config
	cross      *CrossSigning
	dependents *Dependents
	policy     *Policy
	linkerd    *LinkerdPods
	algorithms *algorithmCheck
}

// notes says whom a root rotation's cross-certificate protects, and who loses the one that is served now.
func (ad *CrossAdvice) notes(doc *document.Document, q Request, now time.Time) (notes []string) {
	add := func(format string, args ...any) { notes = append(notes, fmt.Sprintf(format, args...)) }
	const unprotected = "a program that keeps the old root will reject its peers"
	switch err := ad.cross.checkCrossSign(doc, q); {
	case errors.Is(err, authority.ErrCrossSignOff):
		add("%s. With `rotation.crossSign: true` on every server, the old root would cross-sign the new one, but "+
			"that %s (docs/integrations/verifiers.md#rescue-a-program-that-has-only-the-old-root)", unprotected, breaksJava)
	case err != nil:
		add("the old root cannot cross-sign the new one, because %v; %s", err, unprotected)
		if q.NewRoot.String() == Generate {
			break
		}
		if java := ad.crossRejecters(doc, now); len(java) > 0 {
			add("a cross-certificate in the new issuer's chain %s%s. Supply the chain without one", breaksJava, java)
		}
	default:
		notes = ad.servingNotes(doc, now)
		if q.Force {
			add("with --force, the rotation proceeds without a cross-certificate if the old root's key cannot sign")
		}
	}
	if root, err := doc.Active(ad.config.Domain, document.KindRoot); err == nil && q.Reason == document.ReasonCompromised {
		if exposed := ad.dependents.trustsThief(doc, root.ID, now); exposed != "" {
			notes = append(notes, exposed)
		}
	} else if c := ad.cross.ActiveCross(doc, now); c != nil && !c.Stopped {
		add("new SVIDs will no longer carry the cross-certificate from root %s, so a program that has only that root "+
			"will reject them. %s. To try that first, run `chancery rotate cross-certificate stop`",
			c.Signer, ad.dependents.Describe(doc, now))
	}
	return notes
}

// servingNotes says whom the cross-certificate of a planned rotation helps, and whom it breaks.
func (ad *CrossAdvice) servingNotes(doc *document.Document, now time.Time) []string {
	java := ad.crossRejecters(doc, now)
	if !ad.config.Authority.CrossSigner.ServesNew() {
		note := "a program that keeps the old root will reject its peers. " +
			"`chancery rotate cross-certificate resume` rescues it"
		if len(java) > 0 {
			note += fmt.Sprintf(". That %s%s", breaksJava, java)
		}
		return []string{note}
	}
	return []string{
		"the old root cross-signs the new one, so a program that keeps the old root still accepts its peers. That " +
			"does not help one that demands a CRL of every CA, or limits the chain's length, as nginx does by default. " +
			"Istio's agents and ztunnel get the cross-certificate only from the phase retire on",
		fmt.Sprintf("`rotation.crossSign: true` %s%s. To avoid that, first remove the key and restart the servers, "+
			"or %s in the phase distribute", breaksJava, java, stopCross),
	}
}

func (ad *CrossAdvice) crossRejecters(doc *document.Document, now time.Time) rejecters {
	return ad.algorithms.risks(doc, verifiers.CrossCertificate, now)
}

// CrossHarm completes a sentence about the cross-certificate that SVIDs carry or are about to: whom it breaks, and the
// remedy. It is empty if all chains validate as they are sent. seen reports whether it names any consumer.
func (ad *CrossAdvice) CrossHarm() (text string, seen bool) {
	doc := ad.config.Authority.Document()
	now := time.Now()
	r := doc.Rotating(ad.config.Domain)
	harms := func(c *document.CrossSigned) bool {
		signerReturns := r != nil && r.ToRoot == c.Signer
		return !c.Stopped && !signerReturns
	}
	var remedy string
	switch {
	case slices.ContainsFunc(ad.cross.CrossRecords(doc, now), harms):
		remedy = stopCross
		if ad.config.Follows {
			remedy += " at the parent CA"
		}
	case ad.servesSuppliedCross(doc, now):
		remedy = "remove it from the chain that you supply for the issuer; each SVID then loses it at its next renewal"
	default:
		return "", false
	}
	java := ad.crossRejecters(doc, now)
	return fmt.Sprintf("%s%s. To serve SVIDs without it, %s", breaksJava, java, remedy), len(java) > 0
}

// servesSuppliedCross reports whether the chain of the active or the next issuer ends with a certificate from a CA that
// is not in the bundle, or is leaving it.
func (ad *CrossAdvice) servesSuppliedCross(doc *document.Document, now time.Time) bool {
	s := doc.Of(ad.config.Domain)
	var staying []*x509.Certificate
	for _, a := range s.Authorities {
		if a.Kind != document.KindRoot || slices.Contains(s.Succession().LeavingRoots(), a.ID) {
			continue
		}
		if root, err := a.X509(); err == nil {
			staying = append(staying, root)
		}
	}
	active, _ := doc.Active(ad.config.Domain, document.KindIssuer)
	for _, issuer := range []*document.Authority{active, s.Succession().Successor(), doc.Prepared(ad.config.Domain)} {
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

// CrossProblems describes the consumers that keep their old roots, those that may depend on a cross-certificate which
// is about to end, and those that may trust a thief through one. Each is empty if there is nothing to report.
func (ad *CrossAdvice) CrossProblems() (stale, ending, compromised string) {
	doc := ad.config.Authority.Document()
	now := time.Now()
	s := doc.Of(ad.config.Domain)
	r := s.Rotation
	use := ad.dependents.rootUse(doc, now)
	if r != nil && r.Reason == document.ReasonCompromised {
		return use.Stale.String(), "", ad.dependents.trustsThief(doc, r.FromRoot, now)
	}
	switch c := ad.cross.ActiveCross(doc, now); {
	case c == nil || c.NeverServed(): // no program can depend on it
	case r != nil && r.FromRoot == c.Root:
		if use.Stale.Count+use.Unread().Count > 0 && r.ToRoot != c.Signer {
			ending = fmt.Sprintf("from root %s ends with rotation %s, which `chancery rotate rollback` reverses. %s",
				c.Signer, r.ID, ad.dependents.Describe(doc, now))
		}
	case !c.Stopped && c.Until.Sub(now) < crossWarning:
		ending = fmt.Sprintf("from root %s leaves new SVIDs at %s. %s",
			c.Signer, text.Time(c.Until), ad.dependents.Describe(doc, now))
	case ad.policy.rootIsDue(doc, now) && ad.dependents.AwaitsDependents(doc, now):
		ending = fmt.Sprintf("from root %s may still be needed, so rotation.rootMaxAge waits. %s",
			c.Signer, ad.dependents.Describe(doc, now))
	}
	last := slices.IndexFunc(s.Past, func(p document.PastRotation) bool {
		return p.Kind == document.KindRoot && p.Outcome == document.OutcomeDone
	})
	if use.Suspected() && last >= 0 && s.Past[last].Reason == document.ReasonCompromised {
		compromised = ad.dependents.trustsThief(doc, s.Past[last].FromRoot, now)
	}
	return use.Stale.String(), cmp.Or(ad.linkerd.strandedPods(doc, now), ending), compromised
}

// rejecters are the consumers that run java-spiffe, followed by those that seem to.
type rejecters []phases.Doubt

// String lists the consumers, each after "; ", to be appended to breaksJava.
func (r rejecters) String() (text string) {
	for _, d := range r {
		text += "; " + d.Text
	}
	return text
}

package siblings

import (
	"bytes"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust/pki"
)

// A sibling can abort or roll back its rotation, so unlike a status record its report is evidence only while the
// sibling answers. A silent sibling counts until its last known issuer expires, or until it is removed from the config.

// other is a snapshot of a sibling that may have consumers: its CRLs and its last report.
type other struct {
	*source
	known *state
	last  *Report // its last report, however old; may be nil
	fresh bool    // its server has answered the last call
	flaw  string  // why it sends no report; empty if it does, or is silent
}

// others returns the siblings that rotations must wait for.
func (s *Set) others(own *document.DomainState, now time.Time) (all []other) {
	for _, src := range s.sources {
		switch o := src.other(); {
		case o.itself(): // this CA's own entry in a shared list
		case o.known.awaitsRoot(): // nothing under the present roots
		case !o.fresh && o.known.expired(now): // its issuers have expired
		case src.Server == "" && o.known.onlyAbove(own): // its files stand for no other issuer
		default:
			all = append(all, o)
		}
	}
	return all
}

func (s *source) other() other {
	o := other{source: s, known: s.state.Load()}
	if h := s.heard.Load(); h != nil {
		o.last = h.report
		o.fresh = !h.stale
		if o.fresh {
			o.flaw = h.flaw
		}
	}
	if s.Server == "" {
		o.flaw = "it is not declared with `server`, so it sends no report"
	}
	return o
}

// itself reports whether the sibling is this CA, in a list that all siblings share.
func (o other) itself() bool {
	return o.last != nil && o.last.Pin != "" && o.as.Pin != nil && o.last.Pin == o.as.Pin()
}

// onlyAbove reports whether the CRLs are only those of roots and of this CA's own chain, as Istio's sidecars need them.
func (s *state) onlyAbove(own *document.DomainState) bool {
	isOther := func(c *x509.Certificate) bool {
		inChain := func(a document.Authority) bool {
			chain, err := a.Certificates()
			return err == nil && slices.ContainsFunc(chain, func(x *x509.Certificate) bool { return pki.SameCA(x, c) })
		}
		return !bytes.Equal(c.RawSubject, c.RawIssuer) && !slices.ContainsFunc(own.Authorities, inChain)
	}
	return s.good != nil && !slices.ContainsFunc(s.signers, isOther)
}

func (o other) reports() bool { return o.fresh && o.last != nil }

// silence describes a sibling whose server does not answer.
func (o other) silence() string {
	line := "does not answer"
	if o.known.err != nil {
		line += " since " + text.Time(o.known.since)
	}
	if end := o.known.expiry(); !end.IsZero() {
		line += "; it counts until its issuer expires at " + text.Time(end)
	}
	return line + ". If it is gone for good, remove it from `siblings`"
}

// ask applies a question to the sibling's report, and returns the lines that say what to wait for. Without a current
// report, it returns why there is none. Each line names the sibling.
func (o other) ask(question func(*Report) []string) (lines []string) {
	switch {
	case o.flaw != "":
		return []string{fmt.Sprintf("sibling %s: %s%s; check its workloads yourself, and override the gate",
			o.Name, statusrecord.NeedsAction, o.flaw)}
	case !o.reports():
		return []string{fmt.Sprintf("sibling %s: %s", o.Name, o.silence())}
	}
	for _, line := range question(o.last) {
		lines = append(lines, fmt.Sprintf("sibling %s, %s", o.Name, line))
	}
	return lines
}

// accepts returns the question whether a CA's consumers accept the leaves of an issuer, which may be nil, under a root.
func accepts(own *document.DomainState, root string, issuer *document.Authority) func(*Report) []string {
	return func(r *Report) []string {
		if lines := r.distrust(root); len(lines) > 0 || issuer == nil {
			return lines
		}
		return r.lacksCRL(own, issuer.ID)
	}
}

// Gate returns the siblings' gate for the current phase of a rotation. In distribute, their consumers must accept the
// new root and issuer. In reissue, they must have left the old roots. responding is set if a sibling that is awaited
// answers, and already has the new root.
func (s *Set) Gate(own *document.DomainState, now time.Time) (g phases.Gate, responding bool) {
	r := own.Rotation
	next := own.Succession().Successor()
	var question func(*Report) []string
	switch {
	case r.Phase == document.PhaseDistribute && r.Kind == document.KindRoot:
		question = accepts(own, r.ToRoot, next)
	case r.Phase == document.PhaseDistribute && next != nil:
		question = accepts(own, next.RootID(), next)
	case r.Phase == document.PhaseReissue && r.Kind == document.KindRoot:
		question = func(x *Report) (lines []string) {
			for _, root := range own.Succession().LeavingRoots() {
				lines = append(lines, x.uses(root)...)
			}
			return slices.Compact(lines)
		}
	default:
		return g, false
	}
	for _, o := range s.others(own, now) {
		if o.flaw != "" && r.Kind == document.KindIssuer { // issuers are renewed unattended, as in CheckIssuer
			continue
		}
		lines := o.ask(question)
		g.Name = phases.GateSiblings
		g.Want++
		g.Waiting = append(g.Waiting, lines...)
		if len(lines) == 0 {
			g.Have++
		} else if o.reports() && slices.Contains(o.last.Roots, r.ToRoot) {
			responding = true
		}
	}
	g.Passed = g.Have == g.Want
	return g, responding
}

// CheckIssuer returns an error while a sibling's consumers may lack the root or the CRL of a prepared issuer. A sibling
// that can send no report does not hold it back, because issuers are renewed unattended.
func (s *Set) CheckIssuer(own *document.DomainState, issuer *document.Authority, now time.Time) error {
	var lines []string
	for _, o := range s.others(own, now) {
		if o.flaw == "" {
			lines = append(lines, o.ask(accepts(own, issuer.RootID(), issuer))...)
		}
	}
	return errorOf(lines)
}

// Unreported returns why siblings that are Chancery servers send no report, by name.
func (s *Set) Unreported(own *document.DomainState, now time.Time) map[string]string {
	all := map[string]string{}
	for _, o := range s.others(own, now) {
		if o.Server != "" && o.flaw != "" {
			all[o.Name] = o.flaw
		}
	}
	return all
}

// CheckRemoval returns an error if a sibling is known to need a root. A sibling that is only distributing the root
// does not, unless it has fallen silent since.
func (s *Set) CheckRemoval(own *document.DomainState, root string, now time.Time) error {
	var lines []string
	for _, o := range s.others(own, now) {
		if o.last != nil && len(o.last.uses(root)) > 0 && !(o.fresh && o.last.distributes(root)) {
			lines = append(lines, o.ask(func(r *Report) []string { return r.uses(root) })...)
		}
	}
	if err := errorOf(lines); err != nil {
		return fmt.Errorf("siblings may have certificates under root %s: %w", root, err)
	}
	return nil
}

// CheckReturn returns an error if a sibling is known to have removed a root that is to sign again.
func (s *Set) CheckReturn(own *document.DomainState, root string, now time.Time) error {
	for _, o := range s.others(own, now) {
		if o.last != nil && !slices.Contains(o.last.Roots, root) {
			return fmt.Errorf("sibling %s no longer trusts root %s, so its workloads would reject this CA's; finish "+
				"the rotation instead", o.Name, root)
		}
	}
	return nil
}

// Mismatches describes, by name, the siblings whose workloads and this CA's cannot all verify each other.
func (s *Set) Mismatches(own *document.DomainState, signing string, now time.Time) map[string]string {
	all := map[string]string{}
	for _, o := range s.others(own, now) {
		switch {
		case !o.reports():
		case !slices.Contains(o.last.Roots, signing):
			all[o.Name] = fmt.Sprintf("does not trust root %s, under which this CA signs", signing)
		case o.last.Signing != "" && own.Authorities.Get(document.KindRoot, o.last.Signing) == nil:
			all[o.Name] = fmt.Sprintf("signs under root %s, which this CA does not trust", o.last.Signing)
		}
	}
	return all
}

// RotationNotes says what a rotation of the root needs from the siblings.
func (s *Set) RotationNotes(own *document.DomainState, now time.Time) (notes []string) {
	var names []string
	for _, o := range s.others(own, now) {
		if names = append(names, o.Name); !o.reports() {
			notes = append(notes, o.ask(nil)...)
		}
	}
	if len(names) == 0 {
		return nil
	}
	return slices.Insert(notes, 0, fmt.Sprintf("start a rotation to the same root at each sibling: %s. Gate %s holds "+
		"distribute until their workloads trust it, and reissue until they have left the old root",
		strings.Join(names, ", "), phases.GateSiblings))
}

func errorOf(lines []string) error {
	if len(lines) == 0 {
		return nil
	}
	return errors.New(strings.Join(lines, "; "))
}

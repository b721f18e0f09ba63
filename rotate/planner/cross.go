package planner

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
)

// This file has the advice for the cross-certificate that a planned rotation creates.

// ActiveCross returns the record of the active root's cross-certificate, or nil if none can be served.
func (pl *Planner) ActiveCross(doc *document.Document, now time.Time) *document.CrossSigned {
	root, err := doc.Active(pl.config.Domain, document.KindRoot)
	if err != nil {
		return nil
	}
	s := doc.Of(pl.config.Domain)
	if second := s.Succession().Second(); second != nil && s.CrossSigning().Servable(second.RootID(), now) != nil {
		return s.CrossSigning().Servable(second.RootID(), now) // the new root signs for a share
	}
	return s.CrossSigning().Servable(root.ID, now)
}

// CrossRecords returns the records of the cross-certificates that SVIDs can carry. A root rotation may have two: first
// that of the root which it leads to, and then that of the root which it leaves.
func (pl *Planner) CrossRecords(doc *document.Document, now time.Time) []*document.CrossSigned {
	s := doc.Of(pl.config.Domain)
	all := []*document.CrossSigned{pl.ActiveCross(doc, now)}
	if r := s.Rotation; r != nil && r.Kind == document.KindRoot {
		all = []*document.CrossSigned{s.CrossSigning().Next(now), s.CrossSigning().Servable(r.FromRoot, now)}
	}
	return slices.DeleteFunc(all, func(c *document.CrossSigned) bool { return c == nil })
}

// checkCrossSign returns why the root rotation of a request would get no cross-certificate, or nil.
func (pl *Planner) checkCrossSign(doc *document.Document, q Request) error {
	if q.NewRoot.String() != Generate {
		return errors.New("it signs only a root that this server generates")
	}
	return pl.config.Authority.CrossSigner.Check(doc, q.rotation())
}

// crossNotes says whom a root rotation's cross-certificate protects, and who loses the one that is served now.
func (pl *Planner) crossNotes(doc *document.Document, q Request, now time.Time) (notes []string) {
	add := func(format string, args ...any) { notes = append(notes, fmt.Sprintf(format, args...)) }
	const unprotected = "a program that keeps the old root will reject its peers"
	switch err := pl.checkCrossSign(doc, q); {
	case errors.Is(err, authority.ErrCrossSignOff):
		add("%s. With `rotation.crossSign: true` on every server, the old root would cross-sign the new one, but "+
			"that %s (docs/integrations/verifiers.md#rescue-a-program-that-has-only-the-old-root)", unprotected, breaksJava)
	case err != nil:
		add("the old root cannot cross-sign the new one, because %v; %s", err, unprotected)
		if q.NewRoot.String() == Generate {
			break
		}
		if java := pl.crossRejecters(doc, now); len(java) > 0 {
			add("a cross-certificate in the new issuer's chain %s%s. Supply the chain without one", breaksJava, java)
		}
	default:
		notes = pl.servingNotes(doc, now)
		if q.Force {
			add("with --force, the rotation proceeds without a cross-certificate if the old root's key cannot sign")
		}
	}
	if root, err := doc.Active(pl.config.Domain, document.KindRoot); err == nil && q.Reason == document.ReasonCompromised {
		if exposed := pl.trustsThief(doc, root.ID, now); exposed != "" {
			notes = append(notes, exposed)
		}
	} else if c := pl.ActiveCross(doc, now); c != nil && !c.Stopped {
		add("new SVIDs will no longer carry the cross-certificate from root %s, so a program that has only that root "+
			"will reject them. %s. To try that first, run `chancery rotate cross-certificate stop`",
			c.Signer, pl.Dependents(doc, now))
	}
	return notes
}

// servingNotes says whom the cross-certificate of a planned rotation helps, and whom it breaks.
func (pl *Planner) servingNotes(doc *document.Document, now time.Time) []string {
	java := pl.crossRejecters(doc, now)
	if !pl.config.Authority.CrossSigner.ServesNew() {
		note := "a program that keeps the old root will reject its peers. `chancery rotate cross-certificate resume` rescues it"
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

// willServeCross reports whether the rotation of a request would create a cross-certificate and serve it at once.
func (pl *Planner) willServeCross(doc *document.Document, q Request) bool {
	return q.replacesRoot() && pl.config.Authority.CrossSigner.ServesNew() && pl.checkCrossSign(doc, q) == nil
}

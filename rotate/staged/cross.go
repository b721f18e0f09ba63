package staged

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
)

// This file has the commands and the advice for the cross-certificate that a planned rotation creates.

// activeCross returns the record of the active root's cross-certificate, or nil if none can be served.
func (m *Manager) activeCross(doc *document.Document, now time.Time) *document.CrossSigned {
	root, err := doc.Active(m.config.Domain, document.KindRoot)
	if err != nil {
		return nil
	}
	s := doc.Of(m.config.Domain)
	if second := s.Second(); second != nil && s.Servable(second.RootID(), now) != nil {
		return s.Servable(second.RootID(), now) // the new root signs for a share
	}
	return s.Servable(root.ID, now)
}

// serveCross stops or resumes serving the cross-certificate.
func (m *Manager) serveCross(ctx context.Context, actor string, stop bool) error {
	if m.config.Follows {
		return errors.New("the parent CA decides that for the whole fleet; run the command there")
	}
	now := time.Now()
	c := m.activeCross(m.config.Authority.Document(), now)
	if c == nil {
		return errors.New("the active root has no cross-certificate from a rotation, or it has expired or is compromised")
	}
	verb := "resume"
	if stop {
		verb = "stop"
	}
	detail := fmt.Sprintf("rotate cross-certificate %s: that of root %s, signed by root %s", verb, c.Root, c.Signer)
	return m.store(ctx, actor, detail, func(d *document.Document) error {
		all := d.Of(m.config.Domain).CrossSigned
		for i := range all {
			if all[i].Root == c.Root {
				all[i].Stopped = stop
				all[i].Changed = now.UTC()
				return nil
			}
		}
		return errConcurrentChange
	})
}

// checkCrossSign returns why the root rotation of a request would get no cross-certificate, or nil. It ignores Force.
func (m *Manager) checkCrossSign(doc *document.Document, q Asked) error {
	if q.NewRoot.String() != Generate {
		return errors.New("it signs only a root that this server generates")
	}
	return m.config.Authority.CheckCrossSign(doc, q.rotation())
}

// crossNotes says whom a root rotation's cross-certificate protects, and who loses the one that is served now.
func (m *Manager) crossNotes(doc *document.Document, q Asked, now time.Time) (notes []string) {
	add := func(format string, args ...any) { notes = append(notes, fmt.Sprintf(format, args...)) }
	const unprotected = "a program that keeps the old root will reject its peers"
	switch err := m.checkCrossSign(doc, q); {
	case errors.Is(err, authority.ErrCrossSignOff):
		add("%s. To prevent that, first set `rotation.crossSign: true` on every server, so that the old root "+
			"cross-signs the new one (docs/integrations/cross-signing.md)", unprotected)
	case err != nil:
		add("the old root cannot cross-sign the new one, because %v; %s", err, unprotected)
	case q.Force:
		add("with --force, the old root does not cross-sign the new one; %s", unprotected)
	default:
		add("the old root cross-signs the new one, so a program that keeps the old root still accepts its peers. That " +
			"does not help one that demands a CRL of every CA, or limits the chain's length, as nginx does by default. " +
			"Istio's agents and ztunnel get the cross-certificate only from the phase retire on")
		if effect := document.FormatEffect(doc.Format, document.CrossFormat); effect != "" {
			add("the cross-certificate raises the state's format to %d. %s", document.CrossFormat, effect)
		}
		if len(doc.Of(m.config.Domain).Downstream) > 0 {
			add("each cluster needs state format %d. Otherwise its SVIDs lack the cross-certificate, and after a rollback "+
				"it cannot revoke those of the abandoned root", document.CrossFormat)
		}
	}
	if root, err := doc.Active(m.config.Domain, document.KindRoot); err == nil && q.Reason == document.ReasonCompromised {
		if exposed := m.trustsThief(doc, root.ID, now); exposed != "" {
			notes = append(notes, exposed)
		}
	} else if c := m.activeCross(doc, now); c != nil && !c.Stopped {
		add("new SVIDs will no longer carry the cross-certificate from root %s, so a program that has only that root "+
			"will reject them. %s. To try that first, run `chancery rotate cross-certificate stop`",
			c.Signer, m.dependents(doc, now))
	}
	return notes
}

package controller

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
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

// crossRecords returns the records of the cross-certificates that SVIDs can carry. A root rotation may have two: first
// that of the root which it leads to, and then that of the root which it leaves.
func (m *Manager) crossRecords(doc *document.Document, now time.Time) []*document.CrossSigned {
	s := doc.Of(m.config.Domain)
	all := []*document.CrossSigned{m.activeCross(doc, now)}
	if r := s.Rotation; r != nil && r.Kind == document.KindRoot {
		all = []*document.CrossSigned{s.NextCross(now), s.Servable(r.FromRoot, now)}
	}
	return slices.DeleteFunc(all, func(c *document.CrossSigned) bool { return c == nil })
}

// serveCross stops or resumes serving the cross-certificate.
func (m *Manager) serveCross(ctx context.Context, actor string, stop, force bool) error {
	if m.config.Follows {
		return errors.New("the parent CA decides that for the whole fleet; run the command there")
	}
	now := time.Now()
	doc := m.config.Authority.Document()
	records := m.crossRecords(doc, now)
	canServe := m.activeCross(doc, now) != nil || doc.Of(m.config.Domain).NextCross(now) != nil
	if len(records) == 0 || (!stop && !canServe) {
		return errors.New("the active root has no cross-certificate from a rotation, or it has expired or is " +
			"compromised. A rotation creates one only if the server has both roots' keys. To rescue a program that " +
			"has only the old root, restart it with the current roots or run `chancery rotate rollback`. To stop a " +
			"cross-certificate of your own, remove it from the issuer's chain")
	}
	// No gate checks the chain that a rotation leaves, so a resume only undoes a stop from during that rotation.
	if !stop && len(records) == 2 && records[1].Changed.Before(doc.Rotating(m.config.Domain).Started) {
		records = records[:1]
	}
	verb := "resume"
	check := func(*document.Document, time.Time) error { return nil }
	if stop && force {
		verb = "stop --force"
	} else if stop {
		verb = "stop"
		check = m.checkStop
	}
	if err := check(doc, now); err != nil {
		return err
	}
	var names []string
	for _, c := range records {
		names = append(names, fmt.Sprintf("that of root %s, signed by root %s", c.Root, c.Signer))
	}
	detail := fmt.Sprintf("rotate cross-certificate %s: %s", verb, strings.Join(names, "; "))
	return m.store(ctx, actor, detail, func(d *document.Document) error {
		if err := check(d, now); err != nil { // the new root may have begun to sign meanwhile
			return err
		}
		all := d.Of(m.config.Domain).CrossSigned
		for _, c := range records {
			i := slices.IndexFunc(all, func(x document.CrossSigned) bool { return x.Root == c.Root })
			if i < 0 {
				return errConcurrentChange
			}
			if stop && all[i].Stopped {
				continue
			}
			all[i].Stopped = stop
			all[i].Changed = now.UTC()
		}
		return nil
	})
}

// checkCrossSign returns why the root rotation of a request would get no cross-certificate, or nil.
func (m *Manager) checkCrossSign(doc *document.Document, q Request) error {
	if q.NewRoot.String() != Generate {
		return errors.New("it signs only a root that this server generates")
	}
	return m.config.Authority.CheckCrossSign(doc, q.rotation())
}

// crossNotes says whom a root rotation's cross-certificate protects, and who loses the one that is served now.
func (m *Manager) crossNotes(doc *document.Document, q Request, now time.Time) (notes []string) {
	add := func(format string, args ...any) { notes = append(notes, fmt.Sprintf(format, args...)) }
	const unprotected = "a program that keeps the old root will reject its peers"
	switch err := m.checkCrossSign(doc, q); {
	case errors.Is(err, authority.ErrCrossSignOff):
		add("%s. With `rotation.crossSign: true` on every server, the old root would cross-sign the new one, but "+
			"that %s (docs/integrations/verifiers.md#rescue-a-program-that-has-only-the-old-root)", unprotected, breaksJava)
	case err != nil:
		add("the old root cannot cross-sign the new one, because %v; %s", err, unprotected)
		if q.NewRoot.String() == Generate {
			break
		}
		if java := m.crossRejecters(doc, now); len(java) > 0 {
			add("a cross-certificate in the new issuer's chain %s%s. Supply the chain without one", breaksJava, java)
		}
	default:
		notes = m.servingNotes(doc, now)
		if q.Force {
			add("with --force, the rotation proceeds without a cross-certificate if the old root's key cannot sign")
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

// servingNotes says whom the cross-certificate of a planned rotation helps, and whom it breaks.
func (m *Manager) servingNotes(doc *document.Document, now time.Time) []string {
	java := m.crossRejecters(doc, now)
	if !m.config.Authority.ServesNewCross() {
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

func (m *Manager) willServeCross(doc *document.Document, q Request) bool {
	return q.replacesRoot() && m.config.Authority.ServesNewCross() && m.checkCrossSign(doc, q) == nil
}

// StartNotes repeats the plan's warnings if a rotation will serve its cross-certificate. Call it before Start.
func (m *Manager) StartNotes(q Request) []string {
	doc := m.config.Authority.Document()
	if !m.willServeCross(doc, q) {
		return nil
	}
	return m.servingNotes(doc, time.Now())
}
